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

// A Start says with which message a subscription or a consumer group begins.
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

// SubscribeOptions are the options of [Client.Subscribe].
type SubscribeOptions struct {
	// Start is [Latest] by default.
	Start Start
	// Added lists the filters that the cursor of [After] was not made for. Without it, such a filter could replay its
	// whole history.
	Added []string
	// Consumer is a name under which the cluster stores your progress. A consumer that exists ignores Start, and
	// continues after the last [Subscription.Ack].
	Consumer string
	// Newest lets a subscription that is behind skip to the newest message of each topic.
	Newest bool
}

// A Subscription delivers each stored message once and in order, and reconnects by itself until you close it. It is
// safe for concurrent use.
//
// A slow reader loses nothing. The subscription holds about 1,000 messages or 4 MiB, and the rest waits in the cluster.
type Subscription struct {
	client   *Client
	consumer string
	inbox    *inbox
	life     context.Context
	end      context.CancelFunc

	mu          sync.Mutex // held while the reader is replaced
	reader      *reader
	stopReading func() // returns when the reader has ended
}

// Subscribe starts a subscription, and returns when it has started. A filter is a topic, in which "+" can stand for one
// level and "#" for all remaining ones. The options may be nil.
//
// The context limits only this call. The subscription lasts until you close it or its client.
func (c *Client) Subscribe(ctx context.Context, filters []string, options *SubscribeOptions) (*Subscription, error) {
	o := orZero(options)
	q := query{
		Topics: slices.Clone(filters), Added: slices.Clone(o.Added), Newest: o.Newest,
		Cursor: o.Start.cursor, Since: o.Start.since, Last: o.Start.last, Retained: o.Start.retained,
	}
	if o.Consumer != "" {
		// The stream of a consumer does not say when the consumer exists. The answer to a poll does.
		q.Consumer, q.Ack, q.Limit = o.Consumer, "explicit", 1
		if err := c.call(ctx, request{path: "/v1/events", body: q, topics: q.Topics}, &struct{}{}); err != nil {
			return nil, err
		}
		q = query{Topics: q.Topics, Consumer: q.Consumer, Ack: q.Ack}
	}

	s := &Subscription{client: c, consumer: o.Consumer, inbox: newInbox(q.Cursor)}
	s.reader = &reader{client: c, inbox: s.inbox, query: q}
	if err := s.reader.connect(ctx, false); err != nil {
		return nil, err
	}
	life, end := context.WithCancelCause(c.life)
	s.life, s.end = life, func() { end(ErrClosed) }
	s.startReading()
	return s, nil
}

func (s *Subscription) startReading() {
	ctx, cancel := context.WithCancel(s.life)
	done, r := make(chan struct{}), s.reader
	s.client.spawn(func() {
		defer close(done)
		if err := r.run(ctx); ctx.Err() == nil {
			s.inbox.finish(err)
		}
	})
	s.stopReading = func() {
		cancel()
		<-done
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

// SetFilters replaces the filters. Those that stay miss no stored message, and new ones start at about the place that the
// subscription has reached. It returns that place, as a cursor for [HistoryOptions.UpTo].
//
// After an error, such as [ErrLimit] for more filters than the user may have, the previous filters stay in effect. A
// subscription that has ended with [ErrForbidden] continues if you leave out the filters in [Error.Topics]. Each call
// reconnects, which can lose unstored messages.
func (s *Subscription) SetFilters(ctx context.Context, filters []string) (cursor string, err error) {
	if s.consumer != "" {
		return "", errorf(ErrInvalidRequest, "The filters of a consumer cannot change. Use a consumer with another name.")
	}
	ctx, cancel := both(ctx, s.life)
	defer cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopReading()
	defer s.startReading()

	s.reader.moveTo(s.inbox.rewind())
	changed := &reader{client: s.client, inbox: s.inbox, query: s.reader.query.withFilters(filters), isChange: true}
	if err := changed.connect(ctx, false); err != nil {
		return "", err
	}
	s.reader = changed
	return changed.query.Cursor, nil
}

// Ack tells the cluster that the consumer has processed everything up to the cursor of a message or a gap.
func (s *Subscription) Ack(ctx context.Context, cursor string) error {
	if s.consumer == "" {
		return errorf(ErrInvalidRequest, "Only a consumer can acknowledge. Set Consumer in the SubscribeOptions.")
	}
	path := "/v1/consumers/" + url.PathEscape(s.consumer) + "/ack"
	return s.client.call(ctx, request{path: path, body: map[string]string{"cursor": cursor}}, &struct{}{})
}

// Close ends the subscription and its connection. Calling it again does nothing.
func (s *Subscription) Close() {
	s.end()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopReading()
}
