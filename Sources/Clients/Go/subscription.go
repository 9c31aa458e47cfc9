package tidings

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"net/url"
	"slices"
	"sync"
	"time"
)

// A Start says with which message a subscription, an added filter or a consumer group begins.
type Start struct {
	cursor, since string
	last          *int
	retained      bool
}

// Latest starts with new messages.
func Latest() Start { return Start{since: "latest"} }

// Earliest starts with the oldest stored message.
func Earliest() Start { return Start{since: "earliest"} }

// Since starts with the first message that was published at or after t.
func Since(t time.Time) Start { return Start{since: t.UTC().Format("2006-01-02T15:04:05.000Z")} }

// Last starts with the last n messages of each topic.
func Last(n int) Start { return Start{last: &n} }

// Retained starts with the retained message (current value) of each topic.
func Retained() Start { return Start{retained: true} }

// After continues after a cursor that you have stored. With an empty cursor, it starts with new messages.
func After(cursor string) Start { return Start{cursor: cursor} }

func (s Start) equals(other Start) bool {
	isSameCount := s.last == other.last || s.last != nil && other.last != nil && *s.last == *other.last
	return isSameCount && s.cursor == other.cursor && s.retained == other.retained
}

// SubscribeOptions are the options of [Client.Subscribe].
type SubscribeOptions struct {
	// Start is [Latest] by default.
	Start Start
	// Added lists the filters that the cursor of [After] was not made for. They start with new messages. Without
	// Added, such a filter could replay its whole history.
	Added []string
	// Consumer is a name under which the cluster stores your progress. A consumer that exists ignores Start, and
	// continues after the last [Subscription.Ack].
	Consumer string
	// Newest lets a subscription that is behind skip to the newest message of each topic.
	Newest bool
	// Deletions adds a message of the type "tidings.deleted" when a topic is deleted: drop that topic's earlier messages.
	// The subscription then stays open when its topics are closed. With a wildcard, an absence of more than a minute can
	// cause a [*GapError] with the reason "stale" instead.
	Deletions bool
	// OnRefused lets the subscription continue without filters that the user may not read, or no longer. The refusal of
	// the last filter still ends it. [Subscription.Next] calls the function, in order with the messages.
	OnRefused func(filter string, err error)
	// OnConnectionState is called with each change after [Connecting], one call at a time, in a goroutine of its own.
	OnConnectionState func(ConnectionState)
}

// A Subscription delivers each stored message once and in order, and reconnects by itself until you close it. It is
// safe for concurrent use.
//
// A slow reader loses nothing. The subscription holds about 1,000 messages or 4 MiB, and the rest waits in the cluster.
type Subscription struct {
	client     *Client
	options    SubscribeOptions
	inbox      *inbox
	connection *connection
	life       context.Context // ends with Close
	end        context.CancelCauseFunc
	running    context.Context // also ends with the last stream, while the inbox may still have messages
	stop       context.CancelFunc
	stopped    chan struct{}
	changed    signal // wakes the goroutine that reads the streams

	mu            sync.Mutex
	filters       []*filter
	plan          *plan  // of the present request
	cursor        string // of the kept filters, after the last event in the inbox
	visibleCursor string
	clock         int  // orders the joining and the setting aside of filters
	cursorAt      int  // The filters that have joined until this time have their start at or before the cursor.
	isOpenEnded   bool // The application adds and removes filters, so the subscription outlives them.
	isStalled     bool // The inbox was full, and is not empty yet.
	allClosed     bool
	isFinished    bool
}

// Subscribe starts a subscription, and returns when it has started. A filter is a topic, in which "+" can stand for one
// level and "#" for all remaining ones. The list can be empty, see [Subscription.Add]. The options may be nil.
//
// During an outage, Subscribe waits until ctx ends, and logs each retry. The context limits only this call: the
// subscription lasts until you close it or its client.
func (c *Client) Subscribe(ctx context.Context, filters []string, options *SubscribeOptions) (*Subscription, error) {
	o := orZero(options)
	if o.Consumer != "" {
		if err := c.createConsumer(ctx, filters, o); err != nil {
			return nil, err
		}
		o.Start = Start{}
	}
	s := &Subscription{
		client: c, options: o, inbox: newInbox(o.Start.cursor), connection: &connection{client: c, onChange: o.OnConnectionState},
		stopped: make(chan struct{}), changed: make(signal, 1), cursor: o.Start.cursor, visibleCursor: o.Start.cursor,
		isOpenEnded: len(filters) == 0,
	}
	s.life, s.end = c.lifeFrom(ctx)
	s.running, s.stop = context.WithCancel(s.life)
	for _, f := range s.begin(filters) {
		var err error
		select {
		case <-f.settled:
			err = f.err
		case <-ctx.Done():
			_, last := s.connection.status()
			err = interrupted(ctx, last)
		}
		if err != nil {
			s.Close()
			return nil, err
		}
	}
	return s, nil
}

// createConsumer uses a poll, because the stream of a consumer does not say when the consumer exists.
func (c *Client) createConsumer(ctx context.Context, filters []string, o SubscribeOptions) error {
	if o.OnRefused != nil || len(filters) == 0 {
		return errorf(ErrInvalidRequest, "The filters of a consumer are fixed. Pass all of them, and leave out OnRefused.")
	}
	q := query{
		Topics: filters, Consumer: o.Consumer, Ack: "explicit", Limit: 1, Newest: o.Newest,
		Cursor: o.Start.cursor, Since: o.Start.since, Last: o.Start.last, Retained: o.Start.retained,
	}
	return c.call(ctx, request{path: "/v1/events", body: q, topics: filters, forever: true}, &struct{}{})
}

func (s *Subscription) begin(names []string) []*filter {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range names {
		if s.find(name) == nil {
			s.create(name, filterKept, Start{}).isInitial = true
		}
	}
	if s.cursor != "" {
		s.prepare(s.selectFilters(func(f *filter) bool { return slices.Contains(s.options.Added, f.name) }), nil)
	}
	if len(names) == 0 {
		s.connection.enter(Live)
	}
	s.client.spawn(func() {
		defer close(s.stopped)
		s.run()
	})
	return slices.Clone(s.filters)
}

func (s *Subscription) isEnded() bool { return s.running.Err() != nil }

// finish ends the subscription after the messages in its inbox. It expects the lock.
func (s *Subscription) finish(err error) {
	if s.isFinished {
		return
	}
	s.isFinished = true
	s.stop()
	s.connection.enter(Closed)
	s.inbox.finish(err)
	for _, f := range s.filters {
		f.settle("", err)
	}
}

// Next waits for the next message. The error is:
//
//   - a [*GapError] if messages may be missing. The subscription continues.
//   - the error of ctx. The subscription continues, and loses nothing.
//   - [io.EOF] if all its topics are closed.
//   - [ErrClosed] after Close.
//   - an [*Error] that no retry can mend, such as [ErrForbidden].
func (s *Subscription) Next(ctx context.Context) (*Message, error) {
	for {
		if err := cmp.Or(context.Cause(s.life), ctx.Err()); err != nil {
			return nil, err
		}
		switch it, err := s.inbox.take(); {
		case it.refusal != nil:
			s.reportRefusal(ctx, it.refusal)
			continue
		case it.gap != nil:
			return nil, it.gap
		case it.message != nil || err != nil:
			return it.message, err
		}
		select {
		case <-s.inbox.filled:
		case <-s.life.Done():
		case <-ctx.Done():
		}
	}
}

func (s *Subscription) reportRefusal(ctx context.Context, failure *Error) {
	if s.options.OnRefused != nil {
		s.options.OnRefused(failure.Topics[0], failure)
	} else {
		s.client.log.WarnContext(ctx, "tidings: continuing without a filter", "filter", failure.Topics[0], "error", failure)
	}
}

// Messages returns an iterator over the results of [Subscription.Next]. It continues after a [*GapError], ends after any
// other error, and ends without one when all topics are closed. If you leave the loop, a later loop continues there.
func (s *Subscription) Messages(ctx context.Context) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		for {
			message, err := s.Next(ctx)
			if err == io.EOF || !yield(message, err) {
				return
			}
			if gap := (*GapError)(nil); err != nil && !errors.As(err, &gap) {
				return
			}
		}
	}
}

// Cursor returns the place after the last message or gap that you have taken. Pass it to [After] to continue there. It
// is empty until you have taken all retained messages, and until a consumer has received something.
func (s *Subscription) Cursor() string { return s.inbox.position() }

// ConnectionState returns whether messages arrive as they are published.
func (s *Subscription) ConnectionState() ConnectionState {
	state, _ := s.connection.status()
	return state
}

// Add adds a filter, for example to join a room, and returns when the filter has started. The start is [Latest], [Last]
// or [Retained]. The result is the cursor at which the filter's new messages begin, for [HistoryOptions.UpTo].
//
// After an error, such as [ErrForbidden], the subscription is as it was before. The other filters miss no stored message,
// but each call reconnects, which can lose unstored ones. Concurrent calls with the same start share a request.
//
// Once you have called Add or Remove, the subscription continues when its topics are closed, and when the user loses a
// filter. That loss goes to [SubscribeOptions.OnRefused], or else to the log.
func (s *Subscription) Add(ctx context.Context, name string, start Start) (cursor string, err error) {
	f, err := s.beginAdd(name, start)
	if err != nil {
		return "", err
	}
	select {
	case <-f.settled:
	case <-ctx.Done():
		s.mu.Lock()
		defer s.mu.Unlock()
		if !isClosed(f.settled) {
			s.leave(f, ctx.Err())
		}
	}
	return f.cursor, f.err
}

func (s *Subscription) beginAdd(name string, start Start) (*filter, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.find(name)
	switch {
	case s.options.Consumer != "":
		return nil, errorf(ErrInvalidRequest, "The filters of a consumer cannot change. Use a consumer with another name.")
	case s.isEnded():
		return nil, errorf(ErrInvalidRequest, "The subscription has ended. Subscribe again.")
	case start.cursor != "" || start.since != "" && start != Latest():
		return nil, errorf(ErrInvalidRequest, "The start of an added filter must be Latest, Last or Retained.")
	case f == nil && len(s.filters) >= maxFilters:
		return nil, errorf(ErrInvalidRequest, "A subscription can have %d filters. Remove one, or use a wildcard.", maxFilters)
	case f == nil:
		f = s.create(name, filterWaiting, start)
		s.join(f)
	}
	s.isOpenEnded = true
	return f, nil
}

// Remove removes a filter at once, and discards its messages that you have not taken yet. If [Subscription.Add] is still
// waiting for the filter, that call fails with [context.Canceled]. The filters of a consumer cannot be removed.
func (s *Subscription) Remove(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.options.Consumer != "" {
		s.client.log.Warn("tidings: the filters of a consumer cannot change", "consumer", s.options.Consumer, "filter", name)
		return
	}
	s.isOpenEnded = true
	if f := s.find(name); f != nil {
		s.leave(f, context.Canceled)
	}
}

// Ack tells the cluster that the consumer has processed everything up to the cursor of a message or a gap.
func (s *Subscription) Ack(ctx context.Context, cursor string) error {
	if s.options.Consumer == "" {
		return errorf(ErrInvalidRequest, "Only a consumer can acknowledge. Set Consumer in the SubscribeOptions.")
	}
	path := "/v1/consumers/" + url.PathEscape(s.options.Consumer) + "/ack"
	return s.client.call(ctx, request{path: path, body: map[string]string{"cursor": cursor}}, &struct{}{})
}

// Close ends the subscription and its connection. Calling it again does nothing.
func (s *Subscription) Close() {
	s.end(ErrClosed)
	<-s.stopped
}
