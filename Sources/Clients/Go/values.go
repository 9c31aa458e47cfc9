package tidings

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"strings"
)

// A Value is the result of [Client.Get].
type Value struct {
	// Message is the topic's current value (retained message), or nil if the topic has none.
	Message *Message
	// Version is what [PublishOptions.IfMatch] needs, so that a write fails if the topic has changed meanwhile.
	Version string
}

// Get reads the current value of a topic. It does not wait for messages that [Client.PublishAsync] has queued.
func (c *Client) Get(ctx context.Context, topic string) (Value, error) {
	var value Value
	r := request{path: "/v1/topics/" + url.PathEscape(topic), topics: []string{topic}, accept: "*/*", acceptsNotFound: true}
	err := c.do(ctx, r, func(res *response) error {
		defer res.close()
		value = Value{Version: res.Header.Get("Tidings-Head")}
		switch {
		case res.Header.Get("Tidings-Behind") == "true":
			return errorf(ErrUnavailable, "%s is behind the cluster, so its value may be old.", res.node)
		case value.Version == "":
			return notANode(res.node)
		case res.StatusCode == http.StatusNotFound:
			return nil
		}
		data, err := io.ReadAll(res)
		value.Message = messageInHeaders(topic, data, res.Header)
		return err
	})
	if err != nil {
		return Value{}, err
	}
	return value, nil
}

// Set makes a message the current value of its topic. It is [Client.Publish] with Retain. With
// [PublishOptions.IfMatch], it fails with [ErrConflict] if another writer was faster.
func (c *Client) Set(ctx context.Context, topic string, data []byte, options *PublishOptions) (Receipt, error) {
	return c.Publish(ctx, topic, data, retaining(options))
}

// SetJSON makes the JSON encoding of a value the current value of a topic, like [Client.Set].
func (c *Client) SetJSON(ctx context.Context, topic string, value any, options *PublishOptions) (Receipt, error) {
	return c.PublishJSON(ctx, topic, value, retaining(options))
}

// ClearOptions are the options of [Client.Clear]. They mean the same as in [PublishOptions].
type ClearOptions struct {
	IfMatch, Key string
}

// Clear removes the current value of a topic. The options may be nil.
func (c *Client) Clear(ctx context.Context, topic string, options *ClearOptions) (Receipt, error) {
	o := orZero(options)
	return c.Publish(ctx, topic, nil, &PublishOptions{Type: clearedType, IfMatch: o.IfMatch, Key: o.Key})
}

func retaining(options *PublishOptions) *PublishOptions {
	o := orZero(options)
	o.Retain = true
	return &o
}

func messageInHeaders(topic string, data []byte, header http.Header) *Message {
	m := &Message{
		Topic: topic, Data: data, ContentType: header.Get("Content-Type"), Type: header.Get("Tidings-Event"),
		Position: header.Get("Tidings-Position"), Cursor: header.Get("Tidings-Cursor"), Retained: true,
		Sender: unescape(header.Get("Tidings-Sender")), ResponseTopic: unescape(header.Get("Tidings-Response-Topic")),
	}
	m.Time, _ = http.ParseTime(header.Get("Last-Modified")) // It stays zero if a proxy has removed the header.
	if correlation := header.Get("Tidings-Correlation-Data"); correlation != "" {
		m.CorrelationData = []byte(unescape(correlation))
	}
	if properties := header.Get("Tidings-Properties"); properties != "" {
		m.Properties = map[string][]string{}
		for pair := range strings.SplitSeq(properties, "&") {
			name, value, _ := strings.Cut(pair, "=")
			m.Properties[unescape(name)] = append(m.Properties[unescape(name)], unescape(value))
		}
	}
	return m
}

func unescape(text string) string {
	if plain, err := url.PathUnescape(text); err == nil {
		return plain
	}
	return text
}
