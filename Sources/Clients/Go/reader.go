package tidings

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
)

// stallTimeout is how long a full inbox keeps its connection, if the application takes nothing.
const stallTimeout = 2 * time.Second

// Reasons to end a stream that are not failures.
var (
	errRevoked = errors.New("the access to a topic was revoked")
	errStalled = errors.New("the application takes no messages")
)

// A query has the parameters of /v1/events.
type query struct {
	Topics   []string `json:"topics"`
	Added    []string `json:"added,omitempty"`
	Format   string   `json:"format,omitempty"`
	Cursor   string   `json:"cursor,omitempty"`
	Since    string   `json:"since,omitempty"`
	Last     *int     `json:"last,omitempty"`
	Retained bool     `json:"retained,omitempty"`
	Newest   bool     `json:"newest,omitempty"`
	Consumer string   `json:"consumer,omitempty"`
	Ack      string   `json:"ack,omitempty"`
	Limit    int      `json:"limit,omitempty"`
	Grants   []string `json:"grants,omitempty"`
}

func (q query) withFilters(filters []string) query {
	q.Added = slices.DeleteFunc(slices.Clone(filters), func(filter string) bool {
		return slices.Contains(q.Topics, filter) && !slices.Contains(q.Added, filter)
	})
	q.Topics = slices.Clone(filters)
	return q
}

// A reader fills the inbox of a subscription from one stream after another. One goroutine uses it at a time.
type reader struct {
	client *Client
	inbox  *inbox
	query  query   // continues after the last event in the inbox
	stream *stream // nil between two connections

	isChange   bool // SetFilters waits for this reader, and can return to the previous one.
	allClosed  bool
	caughtUp   bool // The next stream must not be compressed, or a busy topic would never become live.
	expectsEnd bool // The node ends this stream for a reason that only concerns this client.
}

// run returns io.EOF when all topics are closed, or the error that has ended the subscription.
func (r *reader) run(ctx context.Context) error {
	failures := 0
	for {
		if r.stream == nil && !r.allClosed {
			if err := r.connect(ctx, true); err != nil {
				return err
			}
		}
		if r.allClosed {
			return io.EOF
		}

		s, from := r.stream, r.query.Cursor
		err := r.relay(ctx)
		if r.query.Cursor != from || time.Since(s.began) > longestBackoff {
			failures = 0
		}
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == errStalled:
			r.inbox.awaitRoom(ctx, 1)
		case err == errRevoked, r.caughtUp, err == io.EOF && r.expectsEnd:
			// The next request follows at once.
		default:
			failures++
			r.client.recoverFrom(ctx, s, err, failures)
		}
	}
}

// connect opens a stream. If the query has no cursor for all its filters, it also waits for the first one.
func (r *reader) connect(ctx context.Context, forever bool) error {
	q := r.query
	q.Format = "json"
	req := request{path: "/v1/events", body: q, topics: q.Topics, accept: eventStream, silence: streamTimeout, forever: forever}
	req.grows = r.isChange && len(q.Added) > 0
	if !r.caughtUp {
		req.accept += "; catch-up=gzip"
	}
	r.isChange, r.caughtUp, r.expectsEnd = false, false, false

	return r.client.do(ctx, req, func(res *response) error {
		if res.StatusCode == http.StatusNoContent {
			res.close()
			r.allClosed = true
			return nil
		}
		s, err := newStream(res)
		if err == nil && q.Consumer == "" && (q.Cursor == "" || len(q.Added) > 0) {
			err = r.awaitStart(s)
		}
		if err != nil {
			res.close()
			return err
		}
		r.stream = s
		return nil
	})
}

// awaitStart holds back the retained messages until the first cursor, because a stream that breaks before that cursor
// sends all of them again.
func (r *reader) awaitStart(s *stream) error {
	var items []item
	for {
		e, err := s.next()
		if err != nil {
			return err
		}
		it, err := r.interpret(e)
		if err != nil {
			return err
		}
		if it != nil {
			items = append(items, *it)
		}
		if e.id != "" {
			r.inbox.put(items...)
			r.inbox.advance(e.id)
			r.inbox.keep()
			r.moveTo(e.id)
			return nil
		}
	}
}

// relay moves events into the inbox, and returns why the stream has ended.
func (r *reader) relay(ctx context.Context) error {
	s := r.stream
	r.stream = nil
	defer s.close()
	defer context.AfterFunc(ctx, func() { s.cancel(ctx.Err()) })()
	for {
		if !r.inbox.holdsLessThan(inboxItems) && !r.awaitReader(ctx) {
			return errStalled
		}
		e, err := s.next()
		if err != nil {
			return err
		}
		it, err := r.interpret(e)
		if err != nil {
			return err // The cursor must not pass this event.
		}
		if it != nil {
			r.inbox.put(*it)
		} else if e.id != "" {
			r.inbox.advance(e.id)
		}
		r.moveTo(e.id)
	}
}

func (r *reader) awaitReader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	return r.inbox.awaitRoom(ctx, inboxItems)
}

// moveTo lets a cursor replace the start. It also replaces the consumer, which would begin at its last acknowledgement.
func (r *reader) moveTo(cursor string) {
	if cursor != "" {
		r.query, r.allClosed = query{Topics: r.query.Topics, Newest: r.query.Newest, Cursor: cursor}, false
	}
}

// interpret returns nil for an event that the application does not see.
func (r *reader) interpret(e event) (*item, error) {
	it := &item{cursor: cmp.Or(e.id, r.query.Cursor), size: len(e.data)}
	switch e.name {
	case "tidings.gap":
		it.gap = &GapError{Cursor: it.cursor}
		return it, malformed(e, json.Unmarshal(e.data, it.gap))
	case "tidings.reconnect":
		r.caughtUp = true
		return nil, nil
	case "tidings.revoked":
		// The stream would continue without some filters, and its cursor would pass their messages.
		return nil, errRevoked
	case "tidings.auth-expires":
		r.expectsEnd = true
		return nil, nil
	case "tidings.closed":
		r.expectsEnd = r.expectsEnd || !strings.ContainsAny(strings.Join(r.query.Topics, ""), "+#")
		return nil, nil
	}
	message, _, err := e.message()
	if message == nil {
		return nil, err
	}
	message.Cursor, it.message = it.cursor, message
	return it, nil
}
