// The workloads of ../measure_libraries.py, with the Go library.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"

	"tidings.example/tidings"
)

var data = bytes.Repeat([]byte("x"), 100)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func run(client *tidings.Client, workload, topic string, count, concurrency int) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	switch workload {
	case "publish":
		for range count {
			must(client.Publish(ctx, topic, data, nil))
		}
	case "bare":
		for range count {
			response := must(http.Post(os.Args[1]+"/v1/topics/"+topic, "text/plain", bytes.NewReader(data)))
			must(0, json.Unmarshal(must(io.ReadAll(response.Body)), new(any)))
			response.Body.Close()
		}
	case "burst":
		for range count - 1 {
			client.PublishAsync(ctx, topic, data, nil)
		}
		must(client.Publish(ctx, topic, data, nil)) // It is stored after the others.
	case "receive":
		messages := must(client.Subscribe(ctx, []string{topic}, &tidings.SubscribeOptions{Start: tidings.Earliest()}))
		defer messages.Close()
		fmt.Println("ready")
		for range count {
			must(messages.Next(ctx))
		}
	case "work":
		var done atomic.Int64
		handle := func(context.Context, tidings.Job) error {
			if done.Add(1) == int64(count) {
				cancel()
			}
			return nil
		}
		if err := client.Work(ctx, topic, topic, handle, &tidings.WorkOptions{Concurrency: concurrency}); ctx.Err() == nil {
			panic(err)
		}
	}
}

func main() {
	client := must(tidings.NewClient(tidings.Config{Addresses: os.Args[1:]}))
	for {
		var workload, topic string
		var count, concurrency int
		must(fmt.Scanln(&workload, &topic, &count, &concurrency))
		run(client, workload, topic, count, concurrency)
		fmt.Println("done")
	}
}
