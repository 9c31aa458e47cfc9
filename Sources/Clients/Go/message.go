package tidings

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A Message is what a publisher has sent to a topic.
type Message struct {
	// Topic is where the message was published.
	Topic string
	// Data is the payload. Text that was published as JSON, but is not valid, arrives as a JSON string.
	Data []byte
	// ContentType is the media type of Data, such as "application/json".
	ContentType string
	// Type is the event type, such as "created". Types that begin with "tidings." are the node's own: for example,
	// "tidings.cleared" says that the topic's retained message was cleared.
	Type string
	// Sender is the user who has published the message, if the node has verified and stamped it.
	Sender string
	// Time is when the cluster accepted the message.
	Time time.Time
	// Position identifies the message within its cluster. It is empty for an unstored message.
	Position string
	// Cursor lets a later subscription continue after this message, see [After]. It is empty for the retained messages
	// at the start of a subscription, in a history and in a job.
	Cursor string
	// Retained is true for the retained messages at the start of a subscription.
	Retained bool
	// Properties has the trace context, CloudEvents attributes, and the user properties of MQTT.
	Properties map[string][]string
	// ResponseTopic is where the publisher expects an answer.
	ResponseTopic string
	// CorrelationData is what the publisher expects with that answer.
	CorrelationData []byte
}

// Decode stores the message's JSON in the value that v points to. A failure is [ErrInvalidValue], and does not affect
// the subscription or the state.
func (m *Message) Decode(v any) error {
	if err := json.Unmarshal(m.Data, v); err != nil {
		return errorf(ErrInvalidValue, "Cannot decode message %s of %s: %w.", m.Position, m.Topic, err)
	}
	return nil
}

// cost is what a message counts towards a limit of memory.
func (m *Message) cost() int { return len(m.Data) + len(m.Topic) + messageOverhead }

// A GapError says that messages may be missing, for example because they expired while the subscriber was away. The
// subscription continues with the next available message. If you build state from messages, load that state again.
//
// A gap is an error, so that no program overlooks it. The same gap can be reported more than once.
type GapError struct {
	// Reason is "expired", "deleted", "restored", "foreign", "future", "truncated" or, with
	// [SubscribeOptions.Deletions], "stale". A later release may add more.
	Reason string
	// Topics are the filters that may have lost messages.
	Topics []string
	// Skipped is the number of missing messages, or 0 if the node does not know it.
	Skipped uint64
	// Cursor lets a later subscription continue after this gap.
	Cursor string `json:"-"`
}

func (e *GapError) Error() string {
	return fmt.Sprintf("tidings: messages of %s may be missing (%s)", strings.Join(e.Topics, ", "), e.Reason)
}

// jobFields name one delivery of a message to a worker.
type jobFields struct{ Attempt, Releases int }

// An envelope is a message as a node sends it.
type envelope struct {
	jobFields
	Topic, Type, Sender, Position, ResponseTopic, TTL string

	Time             time.Time
	Retained, Retain bool
	Data             json.RawMessage
	Bytes            []byte `json:"data_base64"`
	ContentType      string `json:"datacontenttype"`
	Properties       map[string]oneOrMany
	CorrelationData  *string
	CorrelationBytes []byte `json:"correlationData_base64"`
}

// endsValue reports whether the topic has no current value after this event.
func (e *envelope) endsValue() bool {
	return e.Type == clearedType || e.Type == "tidings.deleted" ||
		e.Type == "tidings.removed" && slices.Contains(e.Properties["cleared"], "true")
}

func (e *envelope) message() (*Message, error) {
	if e.Topic == "" || e.Time.IsZero() {
		return nil, errors.New("the event has no topic or no time")
	}
	m := &Message{
		Topic: e.Topic, Data: e.Data, ContentType: e.ContentType, Type: e.Type, Sender: e.Sender, Time: e.Time,
		Position: e.Position, Retained: e.Retained, ResponseTopic: e.ResponseTopic, CorrelationData: e.CorrelationBytes,
	}
	if e.Bytes != nil {
		m.Data = e.Bytes
	} else if len(e.Data) > 0 && e.Data[0] == '"' && !isJSON(e.ContentType) {
		var text string
		if err := json.Unmarshal(e.Data, &text); err != nil {
			return nil, err
		}
		m.Data = []byte(text)
	}
	if e.CorrelationData != nil {
		m.CorrelationData = []byte(*e.CorrelationData)
	}
	if len(e.Properties) > 0 {
		m.Properties = make(map[string][]string, len(e.Properties))
		for name, values := range e.Properties {
			m.Properties[name] = values
		}
	}
	return m, nil
}

// oneOrMany is a string or a list of strings in JSON.
type oneOrMany []string

func (p *oneOrMany) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		*p = make(oneOrMany, 1)
		return json.Unmarshal(data, &(*p)[0])
	}
	return json.Unmarshal(data, (*[]string)(p))
}

func isJSON(contentType string) bool {
	mediaType, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	mediaType = strings.TrimSpace(mediaType)
	return mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
}
