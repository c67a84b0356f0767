// Usage: kafka-go BROKERS TOPIC. Writes each line of its input to the topic, and prints what a consumer group reads from it.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/segmentio/kafka-go"
)

func write(brokers []string, topic string) {
	writer := kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic, RequiredAcks: kafka.RequireAll, BatchSize: 1}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		message := kafka.Message{Value: []byte(input.Text())}
		for {
			err := writer.WriteMessages(context.Background(), message)
			if err == nil {
				break
			}
			log.Println("writing:", err)
			time.Sleep(100 * time.Millisecond)
		}
		fmt.Println("wrote", input.Text())
	}
}

func main() {
	brokers, topic := strings.Split(os.Args[1], ","), os.Args[2]
	go write(brokers, topic)
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: topic})
	for {
		message, err := reader.FetchMessage(context.Background())
		if err == nil {
			fmt.Println("read", string(message.Value))
			err = reader.CommitMessages(context.Background(), message)
		}
		if err != nil {
			log.Println("reading:", err)
		}
	}
}
