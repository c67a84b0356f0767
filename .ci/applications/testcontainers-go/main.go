// Usage: testcontainers-go IMAGE TOPICS. Starts a broker, prints its address, and stops it at the end of the input.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/kafka"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx := context.Background()
	topics := testcontainers.WithEnv(map[string]string{"KAFKA_CREATE_TOPICS": os.Args[2]})
	container, err := kafka.Run(ctx, os.Args[1], kafka.WithClusterID("test-cluster"), topics)
	check(err)
	brokers, err := container.Brokers(ctx)
	check(err)
	fmt.Println("bootstrap", brokers[0])
	_, err = io.ReadAll(os.Stdin)
	check(err)
	check(container.Terminate(ctx))
}
