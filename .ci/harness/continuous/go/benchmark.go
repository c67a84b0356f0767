// The loads of benches/scripts/bench_kerberos.py. Besides the login, their settings are `logins`, `seconds` and `topic`.

package main

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"io"
	"log"
	"net"
	"os"
	"sync"
	"time"

	"github.com/jcmturner/gokrb5/v8/gssapi"
	"github.com/jcmturner/gokrb5/v8/spnego"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	connections    = 16
	recordInterval = 2 * time.Millisecond
	timeout        = time.Minute
)

var loads = map[string]func(bootstrap string){"logins": measureLogins, "latency": measureLatency}

// Returns a function for each login. The tokens are made in advance, so that the client's cryptography is not measured.
func prepareLogins(bootstrap string, logins int) <-chan func() {
	client := kerberosClient()
	ticket, key, err := client.GetServiceTicket(settings["sasl.kerberos.service.name"] + "/localhost")
	check(err)
	address := must(net.ResolveTCPAddr("tcp4", bootstrap))
	choice := must(must(gssapi.NewInitiatorWrapToken([]byte{1, 0, 0, 0}, key)).Marshal())
	prepared := make(chan func(), logins)
	for range logins {
		token := must(spnego.NewKRB5TokenAPREQ(client, ticket, key, []int{gssapi.ContextFlagInteg}, nil))
		encoded := must(token.Marshal())
		prepared <- func() {
			exchange(address, &kmsg.ApiVersionsRequest{}, &kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "GSSAPI"},
				&kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: encoded}, &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: choice})
		}
	}
	close(prepared)
	return prepared
}

// Sends requests on a new connection. Each response must begin with the error code 0.
func exchange(address *net.TCPAddr, requests ...kmsg.Request) {
	connection := must(net.DialTCP("tcp4", nil, address))
	defer connection.Close()
	// Connections in TIME_WAIT would use up the ephemeral ports.
	check(connection.SetLinger(0))
	check(connection.SetDeadline(time.Now().Add(timeout)))
	reader, formatter := bufio.NewReader(connection), kmsg.NewRequestFormatter(kmsg.FormatterClientID("logins"))
	for _, request := range requests {
		must(connection.Write(formatter.AppendRequest(nil, request, 1)))
		var size uint32
		check(binary.Read(reader, binary.BigEndian, &size))
		response := make([]byte, size)
		must(io.ReadFull(reader, response))
		if binary.BigEndian.Uint16(response[4:]) != 0 {
			log.Fatalf("the login failed: %q", response)
		}
	}
}

// Prints the logins per second.
func measureLogins(bootstrap string) {
	var running sync.WaitGroup
	logins := number(settings["logins"], 0)
	prepared := prepareLogins(bootstrap, logins)
	start := time.Now()
	for range connections {
		running.Go(func() {
			for logIn := range prepared {
				logIn()
			}
		})
	}
	running.Wait()
	check(json.NewEncoder(os.Stdout).Encode(float64(logins) / time.Since(start).Seconds()))
}

// Prints each record's latency in milliseconds. Records and logins start on a schedule, however long earlier ones take.
func measureLatency(bootstrap string) {
	var running sync.WaitGroup
	logins, duration := number(settings["logins"], 0), time.Duration(number(settings["seconds"], 0))*time.Second
	prepared, value := prepareLogins(bootstrap, logins), make([]byte, 1024)
	producer := must(franzClient(client{brokers: []string{bootstrap}, name: "latency", topic: settings["topic"]}, kgo.ProducerLinger(0), kgo.RecordDeliveryTimeout(timeout)))
	produce := func() { check(producer.ProduceSync(context.Background(), kgo.SliceRecord(value)).FirstErr()) }
	produce()
	start := time.Now()
	schedule := func(count int, action func(int)) {
		for index := range count {
			time.Sleep(time.Until(start.Add(duration * time.Duration(index) / time.Duration(count))))
			running.Go(func() { action(index) })
		}
	}
	running.Go(func() { schedule(logins, func(int) { (<-prepared)() }) })
	latencies := make([]float64, duration/recordInterval)
	schedule(len(latencies), func(index int) {
		sent := time.Now()
		produce()
		latencies[index] = time.Since(sent).Seconds() * 1000
	})
	running.Wait()
	check(json.NewEncoder(os.Stdout).Encode(latencies))
}
