package tidings

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strconv"
	"strings"
	"time"
)

const eventStream = "text/event-stream"

// A stream reads the Server-Sent Events of one response.
type stream struct {
	*response
	lines *bufio.Reader // Unlike a Scanner, it has no limit for the length of a line.
	began time.Time
	retry time.Duration // how long the node wants this client to wait when the stream has ended
}

func newStream(res *response) (*stream, error) {
	if !res.hasType(eventStream) {
		return nil, notANode(res.node)
	}
	return &stream{response: res, lines: bufio.NewReaderSize(res, 32<<10), began: time.Now()}, nil
}

// next returns the next event. If the stream ends within an event, nothing of that event is returned.
func (s *stream) next() (event, error) {
	var e event
	for {
		line, err := s.lines.ReadBytes('\n')
		if err != nil {
			return event{}, err
		}
		line = bytes.TrimRight(line, "\r\n")
		if len(line) == 0 {
			return e, nil
		}
		field, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(field) {
		case "id":
			e.id = string(value)
		case "event":
			e.name = string(value)
		case "data":
			if e.data != nil {
				value = bytes.Join([][]byte{e.data, value}, []byte("\n"))
			}
			e.data = value
		case "retry":
			if n, err := strconv.ParseUint(string(value), 10, 32); err == nil {
				s.retry = min(time.Duration(n)*time.Millisecond, longestRetry)
			}
		}
	}
}

// recoverFrom waits until it is time to replace a stream that has ended with err.
func (c *Client) recoverFrom(ctx context.Context, s *stream, err error, failures int) {
	c.failOver(s.node)
	if err == io.EOF && s.retry > 0 {
		c.pause(ctx, s.retry, errorf(ErrUnavailable, "%s has ended the stream.", s.node))
	} else {
		c.pause(ctx, c.backoff(failures, 0), explain(err, s.node))
	}
}

type event struct {
	id, name string
	data     []byte
}

// isExplained reports whether the messages of a gap went with their topics, and the events of those deletions follow.
func (e event) isExplained() bool {
	var gap struct{ Explained bool }
	return json.Unmarshal(e.data, &gap) == nil && gap.Explained
}

// envelope returns nil for a notice of the node, and for an event without data.
func (e event) envelope() (*envelope, error) {
	if len(e.data) == 0 {
		return nil, nil
	}
	if strings.HasPrefix(e.name, "tidings.") {
		// The other fields of a newer node's notice can have any type.
		var notice any
		if err := json.Unmarshal(e.data, &notice); err != nil {
			return nil, malformed(e, err)
		}
		if fields, _ := notice.(map[string]any); fields["position"] == nil {
			return nil, nil
		}
	}
	var fields envelope
	if err := json.Unmarshal(e.data, &fields); err != nil {
		return nil, malformed(e, err)
	}
	return &fields, nil
}

// message returns nil if the event has no envelope. Only a job has jobFields.
func (e event) message() (m *Message, job jobFields, err error) {
	fields, err := e.envelope()
	if fields == nil {
		return nil, jobFields{}, err
	}
	m, err = fields.message()
	return m, fields.jobFields, malformed(e, err)
}

func malformed(e event, err error) error {
	if err == nil {
		return nil
	}
	return errorf(ErrUnavailable, "The stream has a malformed event at %q: %w. Check the proxies in front of the node.", e.id, err)
}
