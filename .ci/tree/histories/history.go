package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"os"
	"sync"
	"time"
)

// never is the return time of an operation that may still take effect when the history ends.
const never = time.Duration(math.MaxInt64)

// Operation is one line of a history file. Times are counted from the start of the recording.
type Operation struct {
	Client int           `json:"client"`
	Object string        `json:"object"` // operations on different objects are checked separately
	Call   time.Duration `json:"call"`
	Return time.Duration `json:"return"`
	Input  Input         `json:"input"`
	Output Output        `json:"output"`
}

// Input holds the arguments of every kind of operation; see the models for which kind uses which.
type Input struct {
	Kind  string `json:"kind"`
	Node  int    `json:"node,omitempty"`
	Steps []Step `json:"steps,omitempty"`
	Token int64  `json:"token,omitempty"`
}

// Step is a setData, or a version check if it has no value. Version -1 matches any version.
type Step struct {
	Node    int    `json:"node"`
	Version int32  `json:"version"`
	Value   string `json:"value,omitempty"`
}

// Output is what the server answered. If it is unknown, the operation took effect between its call and return, or never.
type Output struct {
	Unknown bool    `json:"unknown,omitempty"`
	Error   string  `json:"error,omitempty"`
	Value   string  `json:"value,omitempty"`
	Numbers []int32 `json:"numbers,omitempty"` // versions, counters or a sequence number
}

func (o *Operation) String() string {
	input, _ := json.Marshal(o.Input)
	output, _ := json.Marshal(o.Output)
	end := "never"
	if o.Return != never {
		end = fmt.Sprintf("%.4f s", o.Return.Seconds())
	}
	return fmt.Sprintf("client %d, %.4f s to %s: %s -> %s", o.Client, o.Call.Seconds(), end, input, output)
}

// recorder collects the operations of all clients, and counts their progress since the last mark.
type recorder struct {
	start      time.Time
	mutex      sync.Mutex
	operations []*Operation
	mark       time.Duration
	counts     map[string]int
}

func newRecorder() *recorder {
	return &recorder{start: time.Now(), counts: map[string]int{}}
}

func (r *recorder) now() time.Duration { return time.Since(r.start) }

// add records an operation. From then on it may be changed only within update.
func (r *recorder) add(operation *Operation) *Operation {
	r.update(func() { r.operations = append(r.operations, operation) })
	return operation
}

func (r *recorder) update(change func()) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	change()
}

// count ignores work that was begun before the mark, which proves nothing about the time after it.
func (r *recorder) count(name string, begun time.Duration) {
	r.update(func() {
		if begun >= r.mark {
			r.counts[name]++
		}
	})
}

func (r *recorder) setMark() {
	r.update(func() { r.mark, r.counts = r.now(), map[string]int{} })
}

func (r *recorder) progress() (counts map[string]int) {
	r.update(func() { counts = maps.Clone(r.counts) })
	return counts
}

// finish writes the history and keeps the mutex, so that clients which are still running start nothing new.
func (r *recorder) finish(path string) error {
	r.mutex.Lock()
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	defer file.Close()
	buffer := bufio.NewWriter(file)
	encoder := json.NewEncoder(buffer)
	for _, operation := range r.operations {
		if err := encoder.Encode(operation); err != nil {
			return err
		}
	}
	return buffer.Flush()
}

func readHistory(path string) ([]*Operation, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var operations []*Operation
	for decoder := json.NewDecoder(file); decoder.More(); {
		operation := &Operation{}
		if err := decoder.Decode(operation); err != nil {
			return nil, fmt.Errorf("%s, operation %d: %w", path, len(operations)+1, err)
		}
		operations = append(operations, operation)
	}
	return operations, nil
}
