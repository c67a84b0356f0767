package main

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"
)

// The client libraries make a system call and several allocations per request, which on two cores would make the load
// generator the bottleneck. So the few requests that it needs are encoded here.
const (
	opCreate  = 1
	opGetData = 4
	opSetData = 5
	opPing    = 11
	opMulti   = 14
	opClose   = -11

	xidNotification = -1
	xidPing         = -2

	sessionTimeout = 40 * time.Second
	ioTimeout      = 10 * time.Minute
	bufferBytes    = 256 << 10
)

var payload = make([]byte, 100)

// encoder appends jute values.
type encoder []byte

func (e encoder) int(value int32) encoder   { return binary.BigEndian.AppendUint32(e, uint32(value)) }
func (e encoder) bytes(data []byte) encoder { return append(e.int(int32(len(data))), data...) }

func (e encoder) bool(value bool) encoder {
	if value {
		return append(e, 1)
	}
	return append(e, 0)
}

func (e encoder) create(path []byte) encoder {
	const allPermissions, persistent = 31, 0
	return e.bytes(path).bytes(payload).int(1).int(allPermissions).bytes([]byte("world")).bytes([]byte("anyone")).int(persistent)
}

func (e encoder) setData(path []byte) encoder             { return e.bytes(path).bytes(payload).int(-1) }
func (e encoder) getData(path []byte, watch bool) encoder { return e.bytes(path).bool(watch) }
func (e encoder) multiStep(op int32) encoder              { return e.int(op).bool(false).int(-1) }
func (e encoder) multiEnd() encoder                       { return e.int(-1).bool(true).int(-1) }

// connection is one session. One goroutine may send while another receives.
type connection struct {
	socket        net.Conn
	reader        *bufio.Reader
	unsent        encoder
	sent          int32
	answered      int32
	notifications int
}

func connect(server string) (*connection, error) {
	socket, err := net.DialTimeout("tcp", server, ioTimeout)
	if err != nil {
		return nil, err
	}
	c := &connection{socket: socket, reader: bufio.NewReaderSize(socket, bufferBytes)}
	// Protocol version, last zxid, timeout, session id, password, read-only.
	request := encoder{}.int(0).int(0).int(0).int(int32(sessionTimeout.Milliseconds())).int(0).int(0).bytes(make([]byte, 16)).bool(false)
	c.unsent = c.unsent.bytes(request)
	if err := c.flush(); err != nil {
		return nil, err
	}
	if _, err := c.frame(); err != nil {
		return nil, fmt.Errorf("opening a session at %s: %w", server, err)
	}
	return c, nil
}

// queue adds a request to what the next flush sends.
func (c *connection) queue(op int32, body func(encoder) encoder) {
	start := len(c.unsent)
	c.sent++
	c.unsent = body(c.unsent.int(0).int(c.sent).int(op))
	binary.BigEndian.PutUint32(c.unsent[start:], uint32(len(c.unsent)-start-4))
}

func (c *connection) flush() error {
	if err := c.socket.SetDeadline(time.Now().Add(ioTimeout)); err != nil {
		return err
	}
	_, err := c.socket.Write(c.unsent)
	c.unsent = c.unsent[:0]
	return err
}

// frame returns bytes that are valid until the next call.
func (c *connection) frame() ([]byte, error) {
	prefix, err := c.reader.Peek(4)
	if err != nil {
		return nil, err
	}
	size := 4 + int(binary.BigEndian.Uint32(prefix))
	frame, err := c.reader.Peek(size)
	if err != nil {
		return nil, err
	}
	if size < 4+16 {
		return nil, io.ErrUnexpectedEOF
	}
	_, err = c.reader.Discard(size)
	return frame[4:], err
}

// receive waits for the answer to the oldest request or ping, and fails unless that succeeded.
func (c *connection) receive() error {
	for {
		frame, err := c.frame()
		if err != nil {
			return fmt.Errorf("reading from %s: %w", c.socket.RemoteAddr(), err)
		}
		xid, code, body := int32(binary.BigEndian.Uint32(frame)), int32(binary.BigEndian.Uint32(frame[12:])), frame[16:]
		switch {
		case xid == xidNotification:
			c.notifications++
		case xid == xidPing:
			return nil
		case xid != c.answered+1 || code != 0:
			return fmt.Errorf("%s answered request %d with xid %d and error %d", c.socket.RemoteAddr(), c.answered+1, xid, code)
		// The first result of a failed multi has the type -1. No other answer here can begin like that.
		case len(body) >= 4 && int32(binary.BigEndian.Uint32(body)) == -1:
			return fmt.Errorf("a multi failed at %s", c.socket.RemoteAddr())
		default:
			c.answered++
			return nil
		}
	}
}

// pipeline keeps window requests in flight until next returns false, and waits for the last answers.
// Like an asynchronous client, it replaces the requests that have been answered without waiting for the others.
func (c *connection) pipeline(window int32, next func() bool) error {
	for more := true; more || c.answered < c.sent; {
		for more && c.sent-c.answered < window {
			more = next()
		}
		if err := c.flush(); err != nil {
			return err
		}
		for first := true; c.answered < c.sent && (first || c.reader.Buffered() > 0); first = false {
			if err := c.receive(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *connection) ping() error {
	c.unsent = c.unsent.int(8).int(xidPing).int(opPing)
	if err := c.flush(); err != nil {
		return err
	}
	return c.receive()
}

// close ends the session, so that its watches and its expiry do not affect the next measurement.
func (c *connection) close() error {
	defer c.socket.Close()
	c.queue(opClose, func(e encoder) encoder { return e })
	return c.pipeline(1, func() bool { return false })
}
