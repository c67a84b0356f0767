package main

import (
	"context"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/scram"
)

// kafkaGoLogin is nil without SASL.
func kafkaGoLogin() sasl.Mechanism {
	if hash := map[string]scram.Algorithm{sha256Name: scram.SHA256, sha512Name: scram.SHA512}[settings["sasl.mechanism"]]; hash != nil {
		return must(scram.Mechanism(hash, settings["sasl.username"], settings["sasl.password"]))
	}
	return nil
}

// kafkaGoProduce waits for all replicas, because kafka-go has no idempotent producer.
func kafkaGoProduce(c client) error {
	completed := func(messages []kafka.Message, err error) {
		for _, message := range messages {
			c.reportResult(message.WriterData.(string), -1, err)
		}
	}
	writer := kafka.Writer{
		Addr: kafka.TCP(c.brokers...), Topic: c.topic, Transport: &kafka.Transport{ClientID: c.name, TLS: tlsConfig(), SASL: kafkaGoLogin()},
		RequiredAcks: kafka.RequireAll, Balancer: &kafka.Hash{}, Async: true, Completion: completed, BatchSize: number(settings["batch.num.messages"], 0),
	}
	for {
		for _, r := range <-c.sends {
			if err := writer.WriteMessages(context.Background(), kafka.Message{Key: r.key, Value: r.value, WriterData: r.id}); err != nil {
				c.reportResult(r.id, -1, err)
			}
		}
	}
}

func kafkaGoConsume(c client) error {
	dialer := *kafka.DefaultDialer
	dialer.ClientID, dialer.TLS, dialer.SASLMechanism = c.name, tlsConfig(), kafkaGoLogin()
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: c.brokers, GroupTopics: c.topics(), GroupID: c.name, Dialer: &dialer})
	for ctx := context.Background(); ; {
		message, err := reader.FetchMessage(ctx)
		if err == nil {
			c.reportRead(int32(message.Partition), message.Offset, message.Value)
			err = reader.CommitMessages(ctx, message)
		}
		if err != nil {
			c.report("error", err)
			time.Sleep(100 * time.Millisecond)
		}
	}
}
