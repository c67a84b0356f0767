package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// saramaScram is the SCRAM implementation that sarama leaves to the application.
type saramaScram struct{ *scram.ClientConversation }

func (s *saramaScram) Begin(user, password, identity string) error {
	hash := map[string]scram.HashGeneratorFcn{sha256Name: scram.SHA256, sha512Name: scram.SHA512}[settings["sasl.mechanism"]]
	s.ClientConversation = must(hash.NewClient(user, password, identity)).NewConversation()
	return nil
}

func saramaConfig(c client) *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID, config.Net.TLS.Config = c.name, tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	config.Producer.Retry.Max = number(settings["retries"], config.Producer.Retry.Max)
	config.Metadata.Retry.Max = number(settings["retries"], config.Metadata.Retry.Max)
	login := &config.Net.SASL
	login.Mechanism, login.User, login.Password = sarama.SASLMechanism(settings["sasl.mechanism"]), settings["sasl.username"], settings["sasl.password"]
	login.Enable, login.Version = login.Mechanism != "", int16(number(settings["sasl.handshake.version"], 1))
	config.ApiVersionsRequest = login.Version != sarama.SASLHandshakeV0
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &saramaScram{} }
	user, realm, _ := strings.Cut(settings["sasl.kerberos.principal"], "@")
	login.GSSAPI = sarama.GSSAPIConfig{AuthType: sarama.KRB5_KEYTAB_AUTH, KeyTabPath: settings["sasl.kerberos.keytab"], KerberosConfigPath: os.Getenv("KRB5_CONFIG"),
		ServiceName: settings["sasl.kerberos.service.name"], Username: user, Realm: realm, DisablePAFXFAST: true}
	return config
}

func saramaProducerConfig(c client) *sarama.Config {
	config := saramaConfig(c)
	// sarama requires the other two settings of an idempotent producer.
	config.Producer.Idempotent, config.Producer.RequiredAcks, config.Net.MaxOpenRequests = true, sarama.WaitForAll, 1
	config.Producer.Return.Successes = true
	return config
}

func saramaMessage(c client, r record) *sarama.ProducerMessage {
	message := &sarama.ProducerMessage{Topic: c.topic, Value: sarama.ByteEncoder(r.value), Metadata: r.id}
	if r.key != nil {
		message.Key = sarama.ByteEncoder(r.key)
	}
	return message
}

func saramaProduce(c client) error {
	producer, err := sarama.NewAsyncProducer(c.brokers, saramaProducerConfig(c))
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
			c.reportResult(message.Metadata.(string), message.Offset, nil)
		case failure := <-producer.Errors():
			c.reportResult(failure.Msg.Metadata.(string), -1, failure.Err)
		}
	}
}

func saramaTransact(c client) error {
	config := saramaProducerConfig(c)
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
			c.reportResult(message.Metadata.(string), -1, err)
		}
	}
}

func saramaConsumer(committed bool) func(client) error {
	return func(c client) error {
		config := saramaConfig(c)
		config.Consumer.Offsets.Initial = sarama.OffsetOldest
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
		h.reportRead(message.Partition, message.Offset, message.Value)
		session.MarkMessage(message, "")
	}
	return nil
}
