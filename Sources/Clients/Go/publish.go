package tidings

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

// PublishOptions are the attributes of a message, and the conditions under which it is published.
type PublishOptions struct {
	// Type is the event type, such as "created".
	Type string
	// ContentType is the media type of the payload. By default, [Client.Publish] chooses "text/plain; charset=utf-8" or
	// "application/octet-stream", and [Client.PublishJSON] "application/json".
	ContentType string
	// Key is the idempotency key, and is random by default. Set it if your program may repeat the call.
	Key string
	// TTL is the time after which the message is no longer delivered. Without it, only retention limits its life.
	TTL time.Duration
	// Retain makes the message the retained message (current value) of its topic.
	Retain bool
	// IfMatch is the position that the topic's newest message must have, or "0" if the topic must be empty.
	IfMatch string
	// Close makes the message the last one of its topic. Without data and a type, it only closes the topic.
	Close bool
	// Unstored sends the message only to those who are subscribed now. It is never retried, and is dropped if it cannot
	// be sent within a second: see [Receipt.Dropped].
	Unstored bool
	// Properties reach the subscribers on every transport, such as "traceparent".
	Properties map[string][]string
	// ResponseTopic is where the receiver should publish its answer.
	ResponseTopic string
	// CorrelationData is what the receiver should send with that answer.
	CorrelationData []byte
}

// A Receipt confirms that a message is on disk. That of an unstored message has no position.
type Receipt struct {
	// Position identifies the message within its cluster, for example for [PublishOptions.IfMatch].
	Position string
	// Cursor lets a subscription to the message's topic start after it, see [After].
	Cursor string
	// Duplicate is true if an earlier request with the same key has stored the message. That can be an earlier attempt
	// of the same call.
	Duplicate bool
	// Dropped is true if an unstored message was not sent, or not confirmed, for example at a rate limit.
	Dropped bool
}

// A PublishResult is the outcome of [Client.PublishAsync]. It is safe for concurrent use.
type PublishResult struct {
	done      chan struct{}
	receipt   Receipt
	err       error
	isWatched atomic.Bool
}

// Done returns a channel that is closed when the message has its outcome.
func (r *PublishResult) Done() <-chan struct{} {
	r.isWatched.Store(true)
	return r.done
}

// Wait returns the outcome, like [Client.Publish]. If ctx ends first, Wait returns its error, and the publish continues.
func (r *PublishResult) Wait(ctx context.Context) (Receipt, error) {
	select {
	case <-r.Done():
	case <-ctx.Done():
		if !isClosed(r.done) {
			return Receipt{}, ctx.Err()
		}
	}
	return r.receipt, r.err
}

// Publish publishes a message, and returns when it is on disk. All attempts use one idempotency key, so the message is
// stored once. After an error, [Error.MaybeStored] says whether it may be stored anyway. The options may be nil.
//
// Concurrent calls share requests. If 32 MiB of messages are waiting to be sent, Publish waits for room.
func (c *Client) Publish(ctx context.Context, topic string, data []byte, options *PublishOptions) (Receipt, error) {
	return c.enqueue(ctx, topic, rawPayload(data), orZero(options), true).Wait(context.Background())
}

// PublishJSON publishes the JSON encoding of a value, like [Client.Publish].
func (c *Client) PublishJSON(ctx context.Context, topic string, value any, options *PublishOptions) (Receipt, error) {
	return c.enqueue(ctx, topic, jsonPayload(value), orZero(options), true).Wait(context.Background())
}

// PublishAsync copies a message into the client's queue, and returns at once. The messages of one topic are stored in
// the order of the calls, whether or not you wait for their results. If the queue is full, the result is [ErrQueueFull].
//
// When ctx ends, a message that has not been sent yet is withdrawn. So in an HTTP handler that does not wait, pass
// [context.WithoutCancel]. A failure for which nobody is waiting goes to [Config.Logger].
func (c *Client) PublishAsync(ctx context.Context, topic string, data []byte, options *PublishOptions) *PublishResult {
	return c.enqueue(ctx, topic, rawPayload(data), orZero(options), false)
}

// PublishJSONAsync queues the JSON encoding of a value, like [Client.PublishAsync].
func (c *Client) PublishJSONAsync(ctx context.Context, topic string, value any, options *PublishOptions) *PublishResult {
	return c.enqueue(ctx, topic, jsonPayload(value), orZero(options), false)
}

type payload struct {
	data        []byte
	contentType string // unless the options have one
	err         error
}

func rawPayload(data []byte) payload { return payload{data: data} }

func jsonPayload(value any) payload {
	data, err := encode(&value)
	return payload{data, "application/json", err}
}

func (c *Client) enqueue(ctx context.Context, topic string, p payload, o PublishOptions, waits bool) *PublishResult {
	if o.ContentType = cmp.Or(o.ContentType, p.contentType); o.Key == "" {
		o.Key = rand.Text()
	}
	m := &outgoing{
		ctx: ctx, result: &PublishResult{done: make(chan struct{})}, topic: topic, key: o.Key, unstored: o.Unstored,
		began: time.Now(),
	}
	m.result.isWatched.Store(waits)
	err := p.err
	if !utf8.ValidString(topic) {
		err = errorf(ErrInvalidRequest, "The topic %q is not UTF-8.", topic) // JSON would name another topic.
	} else if err == nil {
		m.event, err = encode(newPublication(topic, p.data, o))
	}
	if err != nil {
		c.publisher.update(func() { c.publisher.report(m, Receipt{}, explain(err, "")) })
		return m.result
	}
	// Properties and escapes can make the event much larger than its payload.
	m.cost = max(len(p.data)+len(topic)+messageOverhead, len(m.event))
	c.publisher.add(m, waits)
	return m.result
}

// A publication has the topic in the request's body, because a proxy may change "." and "//" in a path.
type publication struct {
	Topic           string              `json:"topic"`
	Data            any                 `json:"data,omitempty"`
	Bytes           []byte              `json:"data_base64,omitempty"`
	ContentType     string              `json:"datacontenttype"`
	Key             string              `json:"key"`
	Type            string              `json:"type,omitempty"`
	TTL             string              `json:"ttl,omitempty"`
	IfMatch         string              `json:"ifMatch,omitempty"`
	Retain          bool                `json:"retain,omitempty"`
	Close           bool                `json:"close,omitempty"`
	Stored          bool                `json:"stored"`
	Properties      map[string][]string `json:"properties,omitempty"`
	ResponseTopic   string              `json:"responseTopic,omitempty"`
	CorrelationData []byte              `json:"correlationData_base64,omitempty"`
}

func newPublication(topic string, data []byte, o PublishOptions) publication {
	p := publication{
		Topic: topic, ContentType: o.ContentType, Key: o.Key, Type: o.Type, IfMatch: o.IfMatch, Retain: o.Retain,
		Close: o.Close, Stored: !o.Unstored, Properties: o.Properties, ResponseTopic: o.ResponseTopic,
		CorrelationData: o.CorrelationData,
	}
	if o.TTL != 0 {
		p.TTL = milliseconds(o.TTL)
	}
	switch isText := utf8.Valid(data); {
	case isText && !isJSON(o.ContentType):
		p.Data, p.ContentType = string(data), cmp.Or(o.ContentType, "text/plain; charset=utf-8")
	case isText && json.Valid(data):
		p.Data = json.RawMessage(data)
	default:
		p.Bytes, p.ContentType = data, cmp.Or(o.ContentType, "application/octet-stream")
	}
	return p
}

// milliseconds rounds up, and returns a duration as a node reads it.
func milliseconds(d time.Duration) string {
	return fmt.Sprintf("%dms", (d + time.Millisecond - 1).Milliseconds())
}
