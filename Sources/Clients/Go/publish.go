package tidings

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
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
	// Unstored sends the message only to those who are subscribed now.
	Unstored bool
	// Properties reach the subscribers on every transport, such as "traceparent".
	Properties map[string][]string
	// ResponseTopic is where the receiver should publish its answer.
	ResponseTopic string
	// CorrelationData is what the receiver should send with that answer.
	CorrelationData []byte
}

// A Receipt confirms that a message is on disk. That of an unstored message is empty.
type Receipt struct {
	// Position identifies the message within its cluster, for example for [PublishOptions.IfMatch].
	Position string
	// Cursor lets a subscription to the message's topic start after it, see [After].
	Cursor string
	// Duplicate is true if an earlier request with the same key has stored the message. That can be an earlier attempt
	// of the same call.
	Duplicate bool
}

// PublishJSON publishes the JSON encoding of a value, like [Client.Publish].
func (c *Client) PublishJSON(ctx context.Context, topic string, value any, options *PublishOptions) (Receipt, error) {
	data, err := encode(&value)
	if err != nil {
		return Receipt{}, err
	}
	o := orZero(options)
	o.ContentType = cmp.Or(o.ContentType, "application/json")
	return c.Publish(ctx, topic, data, &o)
}

// Publish publishes a message, and returns when it is on disk. All attempts use one idempotency key, so the message is
// stored once. After an error, [Error.MaybeStored] says whether it may be stored anyway. The options may be nil.
func (c *Client) Publish(ctx context.Context, topic string, data []byte, options *PublishOptions) (Receipt, error) {
	o := orZero(options)
	if !utf8.ValidString(topic) {
		return Receipt{}, errorf(ErrInvalidRequest, "The topic %q is not UTF-8.", topic) // JSON would name another topic.
	}
	if o.Key == "" {
		o.Key = rand.Text()
	}

	var receipt Receipt
	err := c.do(ctx, request{path: "/v1/publish", body: newPublication(topic, data, o)}, func(res *response) error {
		var answer struct {
			Results []struct {
				Receipt
				Error *problem
			}
		}
		if err := res.decode(&answer); err != nil {
			return err
		}
		if len(answer.Results) != 1 {
			return notANode(res.node)
		}
		if p := answer.Results[0].Error; p != nil {
			return p.asError(p.Status, res.node)
		}
		receipt = answer.Results[0].Receipt
		return nil
	})
	if failure := (*Error)(nil); errors.As(err, &failure) {
		failure.Key = o.Key
		if failure.Kind == ErrConflict && failure.Status == http.StatusConflict {
			failure.Kind = ErrTopicClosed
		}
	}
	return receipt, err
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
