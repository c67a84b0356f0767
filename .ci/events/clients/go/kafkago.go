package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"
)

// kafkaGoProduce waits for all replicas, because kafka-go has no idempotent producer.
func kafkaGoProduce(c client) error {
	completed := func(messages []kafka.Message, err error) {
		for _, message := range messages {
			c.reportResult(message.Value, err)
		}
	}
	writer := kafka.Writer{
		Addr: kafka.TCP(c.brokers...), Topic: c.topic, Transport: &kafka.Transport{ClientID: c.name},
		RequiredAcks: kafka.RequireAll, Balancer: &kafka.Hash{}, Async: true, Completion: completed,
	}
	for {
		for _, r := range <-c.sends {
			if err := writer.WriteMessages(context.Background(), kafka.Message{Key: r.key, Value: r.value}); err != nil {
				c.reportResult(r.value, err)
			}
		}
	}
}

func kafkaGoConsume(c client) error {
	dialer := *kafka.DefaultDialer
	dialer.ClientID = c.name
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: c.brokers, GroupTopics: c.topics(), GroupID: c.name, Dialer: &dialer})
	for ctx := context.Background(); ; {
		message, err := reader.FetchMessage(ctx)
		if err == nil {
			c.report("read", string(message.Value))
			err = reader.CommitMessages(ctx, message)
		}
		if err != nil {
			c.report("error", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}
