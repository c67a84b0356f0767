// Command load generates load for ZooKeeper servers and prints its measurements as lines of JSON.
//
//	load COMMAND -servers HOST:PORT,.. [-root /NAME] [-nodes N] [-duration D] [-rate N]
//
//	fill      creates the root and, below it, nodes with 40-byte paths and 100 bytes of data
//	set, get  writes or reads those nodes as fast as possible
//	create    creates nodes below a new root at a fixed rate, and measures the latency
//	watch     sets a watch on each node; after a line on standard input, changes a tenth and counts the notifications
//	failover  writes through many sessions; after a line on standard input, waits for all to work again
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"log"
	"os"
	"strings"
	"sync"
	"time"
)

type options struct {
	servers  []string
	root     string
	nodes    int
	duration time.Duration
	rate     int
}

var commands = map[string]func(options) error{
	"fill":     fill,
	"set":      func(o options) error { return saturate(o, opSetData) },
	"get":      func(o options) error { return saturate(o, opGetData) },
	"create":   createAtRate,
	"watch":    watch,
	"failover": failover,
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 || commands[os.Args[1]] == nil {
		log.Fatal("usage: load fill|set|get|create|watch|failover -servers HOST:PORT,.. [flags]")
	}
	var o options
	flags := flag.NewFlagSet(os.Args[1], flag.ExitOnError)
	servers := flags.String("servers", "", "the servers, separated by commas")
	flags.StringVar(&o.root, "root", "/load", "the parent of all nodes")
	flags.IntVar(&o.nodes, "nodes", 10_000, "the number of nodes")
	flags.DurationVar(&o.duration, "duration", 5*time.Second, "how long set, get and create run")
	flags.IntVar(&o.rate, "rate", 1_000, "creates per second")
	if err := flags.Parse(os.Args[2:]); err != nil || *servers == "" || o.nodes < 1 || o.rate < 1 {
		log.Fatal("-servers is required, and -nodes and -rate must be positive")
	}
	o.servers = strings.Split(*servers, ",")
	if err := commands[os.Args[1]](o); err != nil {
		log.Fatal(err)
	}
}

func report(values map[string]float64) error { return json.NewEncoder(os.Stdout).Encode(values) }

// nextLine returns a channel that is closed once a line has arrived on standard input, or it has ended.
func nextLine() <-chan struct{} {
	arrived := make(chan struct{})
	go func() {
		bufio.NewScanner(os.Stdin).Scan()
		close(arrived)
	}()
	return arrived
}

func inParallel(count int, work func(index int) error) error {
	failures := make([]error, count)
	var group sync.WaitGroup
	for index := range count {
		group.Go(func() { failures[index] = work(index) })
	}
	group.Wait()
	return errors.Join(failures...)
}
