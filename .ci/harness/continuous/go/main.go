// Command client puts the Go libraries behind the protocol of ../protocol.py: client LIBRARY BOOTSTRAP SETTING..
// In place of a library, `logins` or `latency` runs a load of benchmark.go.
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
)

type record struct {
	id         string
	partition  int32 // -1 if the library chooses
	key, value []byte
}

var settings = map[string]string{}

// client is one producer or consumer.
type client struct {
	brokers     []string
	name, topic string
	sends       chan []record
}

// libraries has each library's function for each command that opens a client. A function returns when its client stops.
var libraries = map[string]map[string]func(client) error{
	"franz-go": {"producer": franzProduce, "transactional": franzTransact, "consumer": franzConsumer(false), "committed": franzConsumer(true)},
	"sarama":   {"producer": saramaProduce, "transactional": saramaTransact, "consumer": saramaConsumer(false), "committed": saramaConsumer(true)},
	"kafka-go": {"producer": kafkaGoProduce, "consumer": kafkaGoConsume},
}

// sendsMax is how many sends may wait for one producer.
const sendsMax = 10_000

// topics are those of a consumer.
func (c client) topics() []string { return strings.Split(c.topic, ",") }

func (c client) report(what string, detail any) {
	fmt.Println(what, c.name, strings.ReplaceAll(fmt.Sprint(detail), "\n", " "))
}

func (c client) reportResult(id string, offset int64, err error) {
	if err == nil {
		c.report("acked", fmt.Sprintf("%s %d", id, offset))
	} else {
		c.report("failed", fmt.Sprintf("%s %v", id, err))
	}
}

func (c client) reportRead(partition int32, offset int64, value []byte) {
	c.report("read", fmt.Sprintf("%d %d %s", partition, offset, value))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// number parses a setting or a field, which may be empty.
func number(text string, otherwise int) int {
	if text == "" {
		return otherwise
	}
	return must(strconv.Atoi(text))
}

func parseRecords(words []string) (records []record) {
	for _, word := range words {
		fields := strings.Split(word, ",")
		// An empty key or value stays nil.
		records = append(records, record{fields[0], int32(number(fields[1], -1)), append([]byte(nil), fields[2]...), append([]byte(nil), fields[3]...)})
	}
	return records
}

func main() {
	if len(os.Args) < 3 || (libraries[os.Args[1]] == nil && loads[os.Args[1]] == nil) {
		log.Fatal("usage: client franz-go|sarama|kafka-go|logins|latency BOOTSTRAP NAME=VALUE..")
	}
	for _, word := range os.Args[3:] {
		name, value, _ := strings.Cut(word, "=")
		settings[name] = value
	}
	if load := loads[os.Args[1]]; load != nil {
		load(os.Args[2])
		return
	}
	clients := map[string]client{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Split(input.Text(), " ")
		command, name := words[0], words[1]
		if command == "send" {
			clients[name].sends <- parseRecords(words[2:])
			continue
		}
		c := client{strings.Split(os.Args[2], ","), name, words[2], make(chan []record, sendsMax)}
		clients[name] = c
		go func() { c.report("stopped", libraries[os.Args[1]][command](c)) }()
	}
}
