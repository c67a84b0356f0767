// Command histories records what concurrent ZooKeeper clients observe, and checks that it is linearizable.
//
//	histories record -servers HOST:PORT,.. [-seed N] [-write-before-reads] FILE
//	histories check FILE
//
// record needs an empty tree, and runs until its standard input ends. It answers each of these lines with the progress since
// the last mark, as JSON:
//
//	status        does nothing else
//	mark          resets the counts
//	pause-holder  the next lock holder falls silent until the lock has passed on, and then tries to write
//	probe         for each server, an otherwise idle register is written through the next server and then read from this one
//
// check exits with 0 if the history is linearizable, with 3 if it is not, and with 1 if it cannot tell.
package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/go-zookeeper/zk"
	"logd.ci/tree/client"
)

const (
	// The shortest that servers grant, so that sessions expire during faults.
	writerTimeout = 4 * time.Second
	// The longest, so that readers stay connected to a paused server.
	readerTimeout = 40 * time.Second

	exitNotLinearizable = 3
)

func main() {
	log.SetFlags(0)
	switch {
	case len(os.Args) > 2 && os.Args[1] == "record":
		if err := record(os.Args[2:]); err != nil {
			log.Fatal(err)
		}
	case len(os.Args) == 3 && os.Args[1] == "check":
		verdict, err := check(os.Args[2])
		if err != nil {
			log.Fatal(err)
		} else if verdict == porcupine.Illegal {
			os.Exit(exitNotLinearizable)
		} else if verdict != porcupine.Ok {
			log.Fatalf("no verdict within %v", checkTimeout)
		}
	default:
		log.Fatal("usage: histories record -servers HOST:PORT,.. FILE | histories check FILE")
	}
}

func record(arguments []string) error {
	flags := flag.NewFlagSet("record", flag.ExitOnError)
	addresses := flags.String("servers", "", "the servers, separated by commas")
	seed := flags.Uint64("seed", 1, "the seed of the clients' choices")
	barrier := flags.Bool("write-before-reads", false, "precede each read by a write, as Apache ZooKeeper needs for linearizable reads")
	if err := flags.Parse(arguments); err != nil || *addresses == "" || flags.NArg() != 1 {
		return errors.New("record needs -servers and a file")
	}
	servers := strings.Split(*addresses, ",")
	if err := createNodes(servers); err != nil {
		return err
	}

	recorder, control, workers := newRecorder(), &lockControl{}, 0
	newWorker := func(servers []string, timeout time.Duration) *worker {
		workers++
		random := rand.New(rand.NewPCG(*seed, uint64(workers)))
		return &worker{id: workers - 1, session: client.Connect(servers, timeout), recorder: recorder, random: random, barrier: *barrier}
	}
	var probes []chan struct{}
	for index := range servers {
		// Clients of a single server stay with it when it is isolated. The others take their sessions elsewhere.
		single := servers[index : index+1]
		for _, known := range [][]string{single, client.StartingAt(servers, index)} {
			go newWorker(known, writerTimeout).runRegisters()
			go newWorker(known, writerTimeout).runMulti()
			go newWorker(known, writerTimeout).runSequence()
			go newWorker(known, writerTimeout).runLock(control)
		}
		reader := newWorker(single, readerTimeout)
		go func() {
			for ; ; reader.think() {
				reader.readAny()
			}
		}()
		next, probe := client.StartingAt(servers, index+1)[:1], make(chan struct{}, 1)
		probes = append(probes, probe)
		go runProbe(probeObject(index), newWorker(next, readerTimeout), newWorker(single, readerTimeout), probe)
	}

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch lines.Text() {
		case "status":
		case "mark":
			recorder.setMark()
		case "pause-holder":
			control.pauseNextHolder.Store(true)
		case "probe":
			for _, probe := range probes {
				select {
				case probe <- struct{}{}:
				default:
				}
			}
		default:
			return fmt.Errorf("unknown command %q", lines.Text())
		}
		if err := json.NewEncoder(os.Stdout).Encode(recorder.progress()); err != nil {
			return err
		}
	}
	return recorder.finish(flags.Arg(0))
}

func createNodes(servers []string) error {
	session := client.Connect(servers, readerTimeout)
	defer session.Close()
	paths := []string{barrierPath, lockPath, guardedPath, "/" + sequenceObject}
	for _, object := range slices.Concat(registers, groups) {
		for node := range groupSize {
			paths = append(paths, nodePath(object, node))
		}
	}
	for index := range servers {
		paths = append(paths, nodePath(probeObject(index), 0))
	}
	for _, path := range paths {
		_, err := session.Create(path, nil, 0, client.OpenACL)
		for err != nil && isIndefinite(err) {
			if _, err = session.Create(path, nil, 0, client.OpenACL); errors.Is(err, zk.ErrNodeExists) {
				err = nil
			}
		}
		if err != nil {
			return fmt.Errorf("creating %s: %w", path, err)
		}
	}
	return nil
}
