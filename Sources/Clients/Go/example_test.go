package tidings_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"tidings.example/tidings"
)

func Example() {
	ctx := context.Background()
	client, err := tidings.NewClient(tidings.Config{Addresses: []string{os.Getenv("TIDINGS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	orders, err := client.Subscribe(ctx, []string{"orders/+"}, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer orders.Close()

	type Order struct{ Cups int }
	if _, err := client.PublishJSON(ctx, "orders/42", Order{Cups: 2}, nil); err != nil {
		log.Fatal(err)
	}

	message, err := orders.Next(ctx)
	if err != nil {
		log.Fatal(err)
	}
	var order Order
	if err := message.Decode(&order); err != nil {
		log.Fatal(err)
	}
	fmt.Println(message.Topic, order.Cups)
	// Output: orders/42 2
}

func ExampleSubscription_Messages() {
	ctx := context.Background()
	client, err := tidings.NewClient(tidings.Config{Addresses: []string{os.Getenv("TIDINGS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Publish(ctx, "builds/7", []byte("passed"), &tidings.PublishOptions{Close: true}); err != nil {
		log.Fatal(err)
	}

	stored := "v1~000000000000~0.7" // This cursor belongs to another cluster, which causes a gap.
	build, err := client.Subscribe(ctx, []string{"builds/7"}, &tidings.SubscribeOptions{Start: tidings.After(stored)})
	if err != nil {
		log.Fatal(err)
	}
	defer build.Close()

	// The loop ends because the topic is closed.
	for message, err := range build.Messages(ctx) {
		var gap *tidings.GapError
		switch {
		case errors.As(err, &gap):
			fmt.Println("gap:", gap.Reason)
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Printf("%s\n", message.Data)
		}
	}
	// Output:
	// gap: foreign
	// passed
}

func ExampleClient_Publish_conflict() {
	ctx := context.Background()
	client, err := tidings.NewClient(tidings.Config{Addresses: []string{os.Getenv("TIDINGS_URL")}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	for _, user := range []string{"ann", "bob"} {
		_, err := client.Publish(ctx, "seats/12", []byte(user), &tidings.PublishOptions{IfMatch: "0"})
		switch {
		case errors.Is(err, tidings.ErrConflict):
			fmt.Println(user, "is too late")
		case err != nil:
			log.Fatal(err)
		default:
			fmt.Println(user, "has the seat")
		}
	}
	// Output:
	// ann has the seat
	// bob is too late
}
