// A closed-loop S3 load generator for ../bench_s3.py. It prints one line of JSON.
//
// It signs requests itself and leaves payloads unsigned and without checksums, because an SDK would take the CPU from the server
// that it measures. The endpoint and the key come from the usual AWS_ variables.
package main

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var (
	operation   = flag.String("operation", "put", "put, get or list")
	bucket      = flag.String("bucket", "bench", "an existing bucket")
	prefix      = flag.String("prefix", "", "what keys start with, before their number")
	first       = flag.Int64("first", 0, "the number of the first key")
	keys        = flag.Int64("keys", 1<<40, "how many keys to cycle through")
	size        = flag.Int64("size", 4096, "bytes per object")
	connections = flag.Int("connections", 1, "requests in flight")
	count       = flag.Int64("count", 1<<40, "stop after this many requests")
	duration    = flag.Duration("duration", time.Hour, "start no request after this time")

	endpoint  = os.Getenv("AWS_ENDPOINT_URL")
	accessKey = os.Getenv("AWS_ACCESS_KEY_ID")
	secretKey = os.Getenv("AWS_SECRET_ACCESS_KEY")
	region    = os.Getenv("AWS_REGION")

	// Random bytes, which objects repeat. The length is no multiple of a server's chunk size.
	pattern = make([]byte, 1<<20+7)
)

const pageSize, attempts = 1000, 10

// errServer marks a 5xx response, which an SDK would retry.
var errServer = errors.New("server error")

func mac(key []byte, text string) []byte {
	hash := hmac.New(sha256.New, key)
	hash.Write([]byte(text))
	return hash.Sum(nil)
}

// sign adds a Signature Version 4. The path and query must be in canonical form already.
func sign(request *http.Request) {
	const headers, payload = "host;x-amz-content-sha256;x-amz-date", "UNSIGNED-PAYLOAD"
	now := time.Now().UTC().Format("20060102T150405Z")
	scope := now[:8] + "/" + region + "/s3/aws4_request"
	canonical := fmt.Sprintf("%s\n%s\n%s\nhost:%s\nx-amz-content-sha256:%s\nx-amz-date:%s\n\n%s\n%s",
		request.Method, request.URL.EscapedPath(), request.URL.RawQuery, request.URL.Host, payload, now, headers, payload)
	key := []byte("AWS4" + secretKey)
	for part := range strings.SplitSeq(scope, "/") {
		key = mac(key, part)
	}
	signature := mac(key, fmt.Sprintf("AWS4-HMAC-SHA256\n%s\n%s\n%x", now, scope, sha256.Sum256([]byte(canonical))))
	request.Header.Set("X-Amz-Date", now)
	request.Header.Set("X-Amz-Content-Sha256", payload)
	request.Header.Set("Authorization",
		fmt.Sprintf("AWS4-HMAC-SHA256 Credential=%s/%s, SignedHeaders=%s, Signature=%x", accessKey, scope, headers, signature))
}

// content is a position in the endless repetition of the pattern. It yields the pattern as a reader, and verifies it as a writer.
type content struct{ offset int }

func (c *content) next(limit int) []byte {
	piece := pattern[c.offset:min(c.offset+limit, len(pattern))]
	c.offset = (c.offset + len(piece)) % len(pattern)
	return piece
}

func (c *content) Read(buffer []byte) (int, error) { return copy(buffer, c.next(len(buffer))), nil }

func (c *content) Write(data []byte) (int, error) {
	for done := 0; done < len(data); {
		expected := c.next(len(data) - done)
		if !bytes.HasPrefix(data[done:], expected) {
			return done, fmt.Errorf("the object's content is wrong")
		}
		done += len(expected)
	}
	return len(data), nil
}

func keyName(number int64) string { return fmt.Sprintf("%sobject-%09d", *prefix, number) }

func send(client *http.Client, method, target string, body io.Reader) (*http.Response, error) {
	request, err := http.NewRequest(method, endpoint+"/"+*bucket+target, body)
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.ContentLength = *size
	}
	sign(request)
	response, err := client.Do(request)
	if err == nil && response.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		err = fmt.Errorf("%s %s: %s: %s", method, target, response.Status, text)
		if response.StatusCode >= 500 {
			err = errors.Join(errServer, err)
		}
	}
	return response, err
}

// perform makes one request and checks its response.
func perform(client *http.Client, sequence int64, buffer []byte) error {
	number := *first + sequence%*keys
	data := &content{offset: int(number * 4099 % int64(len(pattern)))}
	switch *operation {
	case "put":
		response, err := send(client, "PUT", "/"+keyName(number), io.LimitReader(data, *size))
		if err != nil {
			return err
		}
		return response.Body.Close()
	case "get":
		response, err := send(client, "GET", "/"+keyName(number), nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if received, err := io.CopyBuffer(data, response.Body, buffer); err != nil || received != *size {
			return fmt.Errorf("%s: %d of %d bytes: %v", keyName(number), received, *size, err)
		}
		return nil
	case "list":
		// Pages start all over the bucket.
		after := keyName(*first + sequence*104729%(*keys-pageSize))
		response, err := send(client, "GET", "?"+url.Values{"list-type": {"2"}, "start-after": {after}}.Encode(), nil)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		if listed := bytes.Count(page, []byte("<Contents>")); err != nil || listed != pageSize {
			return fmt.Errorf("the page after %s has %d keys: %v", after, listed, err)
		}
		return nil
	}
	return fmt.Errorf("unknown operation %q", *operation)
}

func main() {
	flag.Parse()
	rand.NewChaCha8([32]byte{}).Read(pattern)
	client := &http.Client{Timeout: 10 * time.Minute, Transport: &http.Transport{MaxIdleConnsPerHost: *connections, DisableCompression: true}}
	latencies := make([][]time.Duration, *connections)
	var started, retries atomic.Int64
	var workers sync.WaitGroup
	start := time.Now()
	for worker := range latencies {
		workers.Go(func() {
			buffer := make([]byte, 256<<10)
			for time.Since(start) < *duration {
				sequence, sent := started.Add(1)-1, time.Now()
				if sequence >= *count {
					return
				}
				err := perform(client, sequence, buffer)
				for attempt := 1; attempt < attempts && errors.Is(err, errServer); attempt++ {
					retries.Add(1)
					err = perform(client, sequence, buffer)
				}
				if err != nil {
					log.Fatal(err)
				}
				latencies[worker] = append(latencies[worker], time.Since(sent))
			}
		})
	}
	workers.Wait()
	seconds := time.Since(start).Seconds()
	all := slices.Sorted(slices.Values(slices.Concat(latencies...)))
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	json.NewEncoder(os.Stdout).Encode(map[string]float64{
		"requests": float64(len(all)), "seconds": seconds, "p50_ms": all[len(all)/2].Seconds() * 1000,
		"retries": float64(retries.Load()), "generator_cpu_seconds": float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9,
	})
}
