package main

import (
	"context"
	"errors"
	"time"

	"github.com/IBM/sarama"
)

func saramaConfig(c client) *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = c.name
	// sarama requires the other two settings of an idempotent producer.
	config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	config.Producer.Return.Successes = true
	return config
}

func saramaMessage(c client, r record) *sarama.ProducerMessage {
	message := &sarama.ProducerMessage{Topic: c.topic, Value: sarama.ByteEncoder(r.value)}
	if r.key != nil {
		message.Key = sarama.ByteEncoder(r.key)
	}
	return message
}

func saramaProduce(c client) error {
	producer, err := sarama.NewAsyncProducer(c.brokers, saramaConfig(c))
	if err != nil {
		return err
	}
	go func() {
		for records := range c.sends {
			for _, r := range records {
				producer.Input() <- saramaMessage(c, r)
			}
		}
	}()
	for {
		select {
		case message := <-producer.Successes():
			c.reportResult(message.Value.(sarama.ByteEncoder), nil)
		case failure := <-producer.Errors():
			c.reportResult(failure.Msg.Value.(sarama.ByteEncoder), failure.Err)
		}
	}
}

func saramaTransact(c client) error {
	config := saramaConfig(c)
	config.Producer.Transaction.ID = c.name
	producer, err := sarama.NewSyncProducer(c.brokers, config)
	if err != nil {
		return err
	}
	for {
		var messages []*sarama.ProducerMessage
		for _, r := range <-c.sends {
			messages = append(messages, saramaMessage(c, r))
		}
		if err := producer.BeginTxn(); err != nil {
			return err
		}
		err := producer.SendMessages(messages)
		if failures := (sarama.ProducerErrors{}); errors.As(err, &failures) {
			err = failures[0]
		}
		if err == nil {
			err = producer.CommitTxn()
		}
		if err != nil {
			err = errors.Join(err, producer.AbortTxn())
		}
		for _, message := range messages {
			c.reportResult(message.Value.(sarama.ByteEncoder), err)
		}
	}
}

func saramaConsumer(committed bool) func(client) error {
	return func(c client) error {
		config := sarama.NewConfig()
		config.ClientID, config.Consumer.Offsets.Initial = c.name, sarama.OffsetOldest
		if committed {
			config.Consumer.IsolationLevel = sarama.ReadCommitted
		}
		group, err := sarama.NewConsumerGroup(c.brokers, c.name, config)
		if err != nil {
			return err
		}
		// Consume returns at the end of each session, and applications call it in a loop.
		for {
			if err := group.Consume(context.Background(), c.topics(), saramaHandler{c}); err != nil {
				c.report("error", err)
				time.Sleep(config.Metadata.Retry.Backoff)
			}
		}
	}
}

type saramaHandler struct{ client }

func (saramaHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (saramaHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h saramaHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		h.report("read", string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}
