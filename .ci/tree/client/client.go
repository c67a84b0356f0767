// Package client opens go-zookeeper sessions that reconnect promptly, so that tests observe the servers and not the library's
// back-off.
package client

import (
	"io"
	"log"
	"net"
	"sync"
	"time"

	"github.com/go-zookeeper/zk"
)

const (
	reconnectDelay = 50 * time.Millisecond
	// The library would wait almost seven session timeouts for a paused server.
	handshakeTimeout = 3 * time.Second
)

// OpenACL lets everybody do everything.
var OpenACL = zk.WorldACL(zk.PermAll)

// Session is a ZooKeeper client that can be frozen. After its session expires, it opens another.
type Session struct {
	*zk.Conn
	frozen sync.RWMutex
}

// Connect returns at once. The session tries the servers in the given order, forever; requests wait until one accepts it.
func Connect(servers []string, timeout time.Duration) *Session {
	session := &Session{}
	conn, _, err := zk.Connect(servers, timeout,
		zk.WithHostProvider(&roundRobin{servers: servers}), zk.WithDialer(session.dial), zk.WithLogger(log.New(io.Discard, "", 0)))
	if err != nil {
		log.Fatalf("connecting to %v: %v", servers, err)
	}
	session.Conn = conn
	return session
}

// StartingAt rotates the list, so that clients are spread over the servers.
func StartingAt(servers []string, index int) []string {
	index %= len(servers)
	return append(append([]string{}, servers[index:]...), servers[:index]...)
}

// WhileFrozen sends nothing, not even pings, until wait returns. To the servers this is a paused process.
func (s *Session) WhileFrozen(wait func()) {
	s.frozen.Lock()
	defer s.frozen.Unlock()
	wait()
}

func (s *Session) dial(network, address string, timeout time.Duration) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return nil, err
	}
	return &connection{Conn: conn, session: s}, nil
}

type connection struct {
	net.Conn
	session        *Session
	afterHandshake bool
}

func (c *connection) Write(data []byte) (int, error) {
	c.session.frozen.RLock()
	defer c.session.frozen.RUnlock()
	return c.Conn.Write(data)
}

// SetReadDeadline shortens the first deadline of a connection, which is that of the handshake.
func (c *connection) SetReadDeadline(deadline time.Time) error {
	if !c.afterHandshake {
		c.afterHandshake = true
		deadline = time.Now().Add(handshakeTimeout)
	}
	return c.Conn.SetReadDeadline(deadline)
}

// roundRobin never reports a completed round, after which the library would sleep for a second.
type roundRobin struct {
	servers  []string
	attempts int
}

func (r *roundRobin) Init([]string) error { return nil }
func (r *roundRobin) Len() int            { return len(r.servers) }
func (r *roundRobin) Connected()          {}

func (r *roundRobin) Next() (string, bool) {
	if r.attempts > 0 {
		time.Sleep(reconnectDelay)
	}
	r.attempts++
	return r.servers[(r.attempts-1)%len(r.servers)], false
}
