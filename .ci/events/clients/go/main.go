// Command client puts the Go libraries behind the protocol of ../protocol.py: client LIBRARY BOOTSTRAP
package main

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"strings"
)

type record struct{ key, value []byte }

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

// sendsMax is more than one event sends.
const sendsMax = 10_000

// topics are those of a consumer.
func (c client) topics() []string { return strings.Split(c.topic, ",") }

func (c client) report(what string, detail any) {
	fmt.Println(what, c.name, strings.ReplaceAll(fmt.Sprint(detail), "\n", " "))
}

func (c client) reportResult(value []byte, err error) {
	if err == nil {
		c.report("acked", string(value))
	} else {
		c.report("failed", fmt.Sprintf("%s %v", value, err))
	}
}

func parseRecords(words []string) []record {
	records := make([]record, len(words))
	for index, word := range words {
		key, value, _ := strings.Cut(word, "=")
		records[index].value = []byte(value)
		if key != "" {
			records[index].key = []byte(key)
		}
	}
	return records
}

func main() {
	if len(os.Args) != 3 || libraries[os.Args[1]] == nil {
		log.Fatal("usage: client franz-go|sarama|kafka-go BOOTSTRAP")
	}
	clients := map[string]client{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		words := strings.Fields(input.Text())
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
