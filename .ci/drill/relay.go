// Relay delays the TCP connections to one broker, and counts the bytes that they carry towards it.
package main

import (
	"flag"
	"fmt"
	"log"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	chunkBytes = 64 << 10
	chunksMax  = 256 // in flight in each direction of a connection
)

type chunk struct {
	buffer *[chunkBytes]byte
	length int
	due    time.Time
}

var buffers = sync.Pool{New: func() any { return new([chunkBytes]byte) }}

// forward copies one direction of a connection until it ends.
func forward(from, to net.Conn, delay time.Duration, count *atomic.Int64) {
	inFlight := make(chan chunk, chunksMax)
	go func() {
		defer close(inFlight)
		for {
			buffer := buffers.Get().(*[chunkBytes]byte)
			length, err := from.Read(buffer[:])
			if err != nil {
				return
			}
			count.Add(int64(length))
			inFlight <- chunk{buffer, length, time.Now().Add(delay)}
		}
	}()
	for next := range inFlight {
		time.Sleep(time.Until(next.due))
		// After a failed write, the other direction ends too, and closes this one's source.
		_, _ = to.Write(next.buffer[:next.length])
		buffers.Put(next.buffer)
	}
	to.Close()
}

func serve(address string, handle func(net.Conn)) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		log.Fatal(err)
	}
	for {
		connection, err := listener.Accept()
		if err != nil {
			log.Fatal(err)
		}
		go handle(connection)
	}
}

func main() {
	listen := flag.String("listen", "", "the address that the broker advertises")
	target := flag.String("target", "", "the address that the broker binds")
	counter := flag.String("counter", "", "an address that responds with the number of bytes sent to the broker")
	delay := flag.Duration("delay", 0, "the delay in each direction")
	flag.Parse()

	var inbound, outbound atomic.Int64
	go serve(*counter, func(connection net.Conn) {
		fmt.Fprintln(connection, inbound.Load())
		connection.Close()
	})
	serve(*listen, func(peer net.Conn) {
		broker, err := net.Dial("tcp", *target)
		if err != nil {
			peer.Close()
			return
		}
		go forward(broker, peer, *delay, &outbound)
		forward(peer, broker, *delay, &inbound)
	})
}
