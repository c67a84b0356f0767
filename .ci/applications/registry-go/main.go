// Serves the requests of .ci/schemas/clients.py with franz-go's schema registry client.
// That has no codecs, so the payload is JSON whatever the schema's format.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"
)

type request struct {
	URL, Subject, Reference string
	Schema                  sr.Schema
	Value                   json.RawMessage
	Data                    []byte
}

type response map[string]any

var header sr.ConfluentHeader

// The library has no way to close a client, and caches nothing.
var clients = map[string]*sr.Client{}

func write(ctx context.Context, client *sr.Client, r request) (response, error) {
	if _, err := client.CreateSchema(ctx, r.Schema.References[0].Subject, sr.Schema{Schema: r.Reference, Type: r.Schema.Type}); err != nil {
		return nil, err
	}
	created, err := client.CreateSchema(ctx, r.Subject, r.Schema)
	if err != nil {
		return nil, err
	}
	prefix, err := header.AppendEncode(nil, created.ID, nil)
	return response{"data": append(prefix, r.Value...)}, err
}

// read also checks that the registry recognizes the text that it returns.
func read(ctx context.Context, client *sr.Client, r request) (response, error) {
	id, payload, err := header.DecodeID(r.Data)
	if err != nil {
		return nil, err
	}
	schema, err := client.SchemaByID(ctx, id)
	if err != nil {
		return nil, err
	}
	found, err := client.LookupSchema(ctx, r.Subject, schema)
	if err == nil && found.ID != id {
		log.Fatalf("schema %d has the ID %d in %s", id, found.ID, r.Subject)
	}
	return response{"value": json.RawMessage(payload)}, err
}

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		if err := input.Decode(&r); err != nil {
			log.Fatal(err)
		}
		if clients[r.URL] == nil {
			client, err := sr.NewClient(sr.URLs(r.URL))
			if err != nil {
				log.Fatal(err)
			}
			clients[r.URL] = client
		}
		serve := write
		if r.Data != nil {
			serve = read
		}
		result, err := serve(context.Background(), clients[r.URL], r)
		if refusal, ok := errors.AsType[*sr.ResponseError](err); ok {
			result = response{"error": err.Error(), "status": refusal.StatusCode}
		} else if err != nil {
			result = response{"error": err.Error(), "status": 0}
		}
		if err := json.NewEncoder(os.Stdout).Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}
