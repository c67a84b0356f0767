// Clients that log in with Kerberos: producers of the lines on standard input, and the load of the login benchmark.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"log"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
)

const (
	realm   = "SHOP.TEST"
	timeout = time.Minute
)

var (
	mode       = flag.String("mode", "", "franz-go, sarama, sarama-v0, logins or latency")
	configFile = flag.String("config", "", "krb5.conf")
	keytabFile = flag.String("keytab", "", "the client's keytab")
	principal  = flag.String("principal", "", "the client, without its realm")
	service    = flag.String("service", "kafka", "the first component of the broker's principal")
	caFile     = flag.String("ca", "", "with this CA certificate, the producers use TLS")
	topic      = flag.String("topic", "", "the topic to write")
	logins     = flag.Int("logins", 0, "how many logins the benchmark makes")
	duration   = flag.Duration("duration", 0, "how long the latency is measured")
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func kerberosClient() *client.Client {
	result := client.NewWithKeytab(*principal, realm, must(keytab.Load(*keytabFile)), must(config.Load(*configFile)), client.DisablePAFXFAST(true))
	check(result.Login())
	return result
}

// tlsConfig is nil without a CA.
func tlsConfig() *tls.Config {
	if *caFile == "" {
		return nil
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	return &tls.Config{RootCAs: roots}
}

func franzProducer() func([]byte) {
	login := kerberos.Auth{Client: kerberosClient(), Service: *service}.AsMechanism()
	producer := must(kgo.NewClient(kgo.SeedBrokers(flag.Arg(0)), kgo.DialTLSConfig(tlsConfig()), kgo.SASL(login),
		kgo.ProducerLinger(0), kgo.RecordDeliveryTimeout(timeout)))
	return func(value []byte) {
		check(producer.ProduceSync(context.Background(), &kgo.Record{Topic: *topic, Value: value}).FirstErr())
	}
}

func saramaProducer(saslVersion int16) func([]byte) {
	settings := sarama.NewConfig()
	settings.Producer.Return.Successes, settings.Producer.RequiredAcks = true, sarama.WaitForAll
	settings.Producer.Retry.Max = int(timeout / settings.Producer.Retry.Backoff)
	settings.Metadata.Retry.Max = int(timeout / settings.Metadata.Retry.Backoff)
	settings.Net.TLS.Enable, settings.Net.TLS.Config = *caFile != "", tlsConfig()
	settings.ApiVersionsRequest = saslVersion != sarama.SASLHandshakeV0
	sasl := &settings.Net.SASL
	sasl.Enable, sasl.Mechanism, sasl.Version = true, sarama.SASLTypeGSSAPI, saslVersion
	sasl.GSSAPI = sarama.GSSAPIConfig{AuthType: sarama.KRB5_KEYTAB_AUTH, KeyTabPath: *keytabFile, KerberosConfigPath: *configFile,
		ServiceName: *service, Username: *principal, Realm: realm, DisablePAFXFAST: true}
	producer := must(sarama.NewSyncProducer(flag.Args(), settings))
	return func(value []byte) {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: *topic, Value: sarama.ByteEncoder(value)})
		check(err)
	}
}

func produceLines(produce func([]byte)) {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		produce(lines.Bytes())
	}
}

func main() {
	flag.Parse()
	switch *mode {
	case "franz-go":
		produceLines(franzProducer())
	case "sarama":
		produceLines(saramaProducer(sarama.SASLHandshakeV1))
	case "sarama-v0":
		produceLines(saramaProducer(sarama.SASLHandshakeV0))
	case "logins":
		measureLogins()
	case "latency":
		measureLatency()
	default:
		log.Fatalf("there is no mode %q", *mode)
	}
}
