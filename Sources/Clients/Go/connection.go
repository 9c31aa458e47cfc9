package tidings

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
)

// A ConnectionState says whether a [Subscription] or a [State] is up to date.
type ConnectionState int

// The states of a connection. A reconnect that the library makes on purpose, for example to add a filter, stays Live.
const (
	Connecting ConnectionState = iota // No node is connected.
	CatchingUp                        // Older messages are being read, or wait until the application takes them.
	Live                              // New messages arrive as they are published.
	Closed                            // It has ended for good.
)

// String returns "connecting", "catching-up", "live" or "closed".
func (s ConnectionState) String() string {
	return [...]string{"connecting", "catching-up", "live", "closed"}[s]
}

// errReconnect ends a stream for a reason that is not a failure. The next request follows at once.
var errReconnect = errors.New("the stream is replaced on purpose")

// A query has the parameters of /v1/events.
type query struct {
	Topics      []string `json:"topics"`
	Added       []string `json:"added,omitempty"`
	AddedCursor string   `json:"addedCursor,omitempty"`
	Format      string   `json:"format,omitempty"`
	Cursor      string   `json:"cursor,omitempty"`
	Since       string   `json:"since,omitempty"`
	Last        *int     `json:"last,omitempty"`
	Retained    bool     `json:"retained,omitempty"`
	Newest      bool     `json:"newest,omitempty"`
	SkipRefused bool     `json:"skipRefused,omitempty"`
	Notify      []string `json:"notify,omitempty"`
	Consumer    string   `json:"consumer,omitempty"`
	Ack         string   `json:"ack,omitempty"`
	Limit       int      `json:"limit,omitempty"`
	Grants      []string `json:"grants,omitempty"`
}

// A connection opens one stream after another for a subscription or a state, and knows their state.
type connection struct {
	client   *Client
	onChange func(ConnectionState)

	// Only the goroutine that reads the streams uses these.
	failures   int
	caughtUp   bool // The next stream must not be compressed, or a busy topic would never become live.
	expectsEnd bool // The node ends this stream for a reason that only concerns this client.

	mu          sync.Mutex
	state       ConnectionState
	unreported  []ConnectionState // the first one is being reported
	lastFailure *Error            // since the last stream began
}

// open returns nil if all topics are closed.
func (c *connection) open(ctx context.Context, q query, r request) (s *stream, err error) {
	q.Format, q.Notify = "json", append(q.Notify, "live")
	r.path, r.body, r.topics, r.accept, r.silence = "/v1/events", q, q.Topics, eventStream, streamTimeout
	if !c.caughtUp {
		r.accept += "; catch-up=gzip"
	}
	r.onFailure = c.fail
	c.caughtUp, c.expectsEnd = false, false
	err = c.client.do(ctx, r, func(res *response) (err error) {
		if res.StatusCode != http.StatusNoContent {
			s, err = newStream(res)
		}
		if s == nil {
			res.close()
		}
		return err
	})
	if s != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.lastFailure = nil; c.state == Connecting {
			c.change(CatchingUp)
		}
	}
	return s, err
}

// read passes each event of a stream to handle, closes the stream, and returns why it has ended.
func (c *connection) read(ctx context.Context, s *stream, handle func(event) error) error {
	defer s.close()
	defer context.AfterFunc(ctx, func() { s.cancel(ctx.Err()) })()
	for {
		e, err := s.next()
		if err != nil {
			if c.caughtUp || err == io.EOF && c.expectsEnd || ctx.Err() != nil {
				return errReconnect
			}
			return err
		}
		if e.name == "" && e.id == "" && e.data == nil {
			continue // a heartbeat
		}
		if err := handle(e); err != nil {
			return err // The cursor must not pass this event.
		}
		switch e.name {
		case "tidings.live":
			c.enter(Live)
		case "tidings.reconnect":
			c.caughtUp = true
		case "tidings.auth-expires":
			c.expectsEnd = true
		case "tidings.revoked":
			return errReconnect // The stream would continue without some filters, and its cursor would pass their messages.
		}
	}
}

// recoverFrom waits until the next stream is due. The backoff grows while streams break without doing any good.
func (c *connection) recoverFrom(ctx context.Context, s *stream, err error, hasProgressed bool) {
	if hasProgressed || time.Since(s.began) > longestBackoff {
		c.failures = 0
	}
	if err != errReconnect && ctx.Err() == nil {
		c.failures++
		c.fail(explain(err, s.node))
		c.client.recoverFrom(ctx, s, err, c.failures)
	}
}

func (c *connection) backOff(ctx context.Context, failure *Error) {
	c.failures++
	c.fail(failure)
	c.client.pause(ctx, c.client.backoff(c.failures, 0), failure)
}

func (c *connection) fail(failure *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	own := *failure
	c.lastFailure = &own
	c.change(Connecting)
}

func (c *connection) enter(state ConnectionState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change(state)
}

func (c *connection) status() (ConnectionState, *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state, c.lastFailure
}

// change expects that the caller holds the lock.
func (c *connection) change(state ConnectionState) {
	if state == c.state || c.state == Closed {
		return
	}
	if c.state = state; c.onChange != nil {
		if c.unreported = append(c.unreported, state); len(c.unreported) == 1 {
			go c.report(state)
		}
	}
}

// report has a goroutine of its own, so the application's function may block, or call the subscription.
func (c *connection) report(state ConnectionState) {
	for hasMore := true; hasMore; {
		c.onChange(state)
		c.mu.Lock()
		c.unreported = c.unreported[1:]
		if hasMore = len(c.unreported) > 0; hasMore {
			state = c.unreported[0]
		}
		c.mu.Unlock()
	}
}
