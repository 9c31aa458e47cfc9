package tidings

import (
	"bytes"
	"cmp"
	"container/list"
	"context"
	"errors"
	"iter"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	maxStateBytes = 64 << 20
	reloadPause   = 250 * time.Millisecond // between the beginnings of two loads
	clearedType   = "tidings.cleared"
)

// StateOptions are the options of [Client.State].
type StateOptions struct {
	// MaxBytes limits the memory for the values, to 64 MiB by default. Each value counts as its payload, its topic and
	// 512 bytes. Beyond the limit, the state ends with [ErrTooLarge].
	MaxBytes int
	// OnConnectionState is called with each change after [Connecting], one call at a time, in a goroutine of its own.
	OnConnectionState func(ConnectionState)
}

// A Change is a new or removed value of a [State], or a change of [State.IsComplete].
type Change struct {
	// Topic is empty if only IsComplete has changed.
	Topic string
	// Value is nil if the topic has no value any more. It is shared, so do not modify it.
	Value *Message
	// IsComplete is true if your copy of the state is complete after this change.
	IsComplete bool
}

// A State is a map from topics to their current values (retained messages), which keeps itself equal to the cluster's.
// It follows values that are set, cleared, removed or expire, and deleted topics, and loads everything again after a gap.
// It is safe for concurrent use.
type State struct {
	client     *Client
	filter     string
	maxBytes   int
	isPatient  bool // It retries beyond RetryFor.
	connection *connection
	life       context.Context
	end        context.CancelCauseFunc
	loaded     chan struct{} // closed when the first load has finished
	stopped    chan struct{}
	changed    signal

	// Only the goroutine that reads the streams uses these.
	loading    *valueMap // replaces the values when it is complete
	cursor     string
	isOutdated bool // A gap has come during the load, so another load follows.

	mu         sync.Mutex
	values     *valueMap
	isComplete bool
	changes    changeQueue
}

// State loads the current values of all topics that match a filter, and returns when that load has finished. During an
// outage, it waits until ctx ends, and logs each retry. The options may be nil.
//
// The context limits only this call. The state stays current until you close it or its client.
func (c *Client) State(ctx context.Context, filter string, options *StateOptions) (*State, error) {
	return c.startState(ctx, filter, orZero(options), true)
}

// Values reads the current values of all topics that match a filter once. Like [Client.Get], it gives up after
// [Config.RetryFor]. The options may be nil.
func (c *Client) Values(ctx context.Context, filter string, options *StateOptions) (map[string]*Message, error) {
	s, err := c.startState(ctx, filter, orZero(options), false)
	if err != nil {
		return nil, err
	}
	s.Close()
	values, _ := s.Snapshot()
	return values, nil
}

func (c *Client) startState(ctx context.Context, filter string, o StateOptions, isPatient bool) (*State, error) {
	s := &State{
		client: c, filter: filter, maxBytes: cmp.Or(o.MaxBytes, maxStateBytes), values: newValueMap(), isPatient: isPatient,
		connection: &connection{client: c, onChange: o.OnConnectionState},
		loaded:     make(chan struct{}), stopped: make(chan struct{}), changed: make(signal, 1),
		changes: changeQueue{byTopic: map[string]*list.Element{}},
	}
	s.life, s.end = c.lifeFrom(ctx)
	c.spawn(s.run)
	select {
	case <-s.loaded:
		return s, nil
	case <-s.stopped:
		return nil, s.Err()
	case <-ctx.Done():
		_, last := s.connection.status()
		s.Close()
		return nil, interrupted(ctx, last)
	}
}

// Get returns the value of a topic, or nil. The message is shared, so do not modify it.
func (s *State) Get(topic string) *Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values.message(topic)
}

// Snapshot returns a copy of the map, and whether it is complete.
func (s *State) Snapshot() (values map[string]*Message, isComplete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	values = make(map[string]*Message, len(s.values.entries))
	for topic, e := range s.values.entries {
		values[topic] = e.message
	}
	return values, s.isComplete
}

// IsComplete is false while the state loads again and still shows its old values, and after its end. An outage alone
// does not change it: see [State.ConnectionState].
func (s *State) IsComplete() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isComplete
}

// ConnectionState returns whether changes arrive as they happen.
func (s *State) ConnectionState() ConnectionState {
	state, _ := s.connection.status()
	return state
}

// Err returns why the state has ended, such as [ErrClosed], [ErrForbidden] or [ErrTooLarge], or nil while it runs.
func (s *State) Err() error { return context.Cause(s.life) }

// Changes returns an iterator over the changes, which begins with all values of the first load. It ends after an error,
// which is that of ctx or [State.Err]. If you leave the loop, a later loop continues there.
//
// The state stays current whether or not you read its changes. A slow loop gets only the newest value of each topic.
func (s *State) Changes(ctx context.Context) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		for {
			change, err := s.nextChange(ctx)
			if !yield(change, err) || err != nil {
				return
			}
		}
	}
}

func (s *State) nextChange(ctx context.Context) (Change, error) {
	for ctx.Err() == nil {
		isStopped := isClosed(s.stopped)
		s.mu.Lock()
		change, found := s.changes.take(s.values, s.isComplete)
		s.mu.Unlock()
		if found {
			s.changed.send() // Another goroutine may wait too.
			return change, nil
		} else if isStopped {
			return Change{}, s.Err()
		}
		select {
		case <-s.changed:
		case <-s.stopped:
		case <-ctx.Done():
		}
	}
	return Change{}, ctx.Err()
}

// Close ends the state and its connection. The map keeps its last values. Calling Close again does nothing.
func (s *State) Close() {
	s.end(ErrClosed)
	<-s.stopped
}

func (s *State) run() {
	var loadBegan time.Time
	for s.life.Err() == nil {
		q := query{Topics: []string{s.filter}, Cursor: s.cursor, Notify: []string{"stale"}}
		if s.cursor == "" {
			sleep(s.life, reloadPause+rand.N(reloadPause)-time.Since(loadBegan))
			q.Retained, s.loading, s.isOutdated, loadBegan = true, newValueMap(), false, time.Now()
		}
		stream, err := s.connection.open(s.life, q, request{forever: s.isPatient})
		if stream == nil {
			s.end(cmp.Or[error](err, errorf(ErrAddress, "The node has refused to follow %s. Upgrade the node.", s.filter)))
			break
		}
		err = s.connection.read(s.life, stream, s.handle)
		if errors.Is(err, ErrTooLarge) {
			s.end(err)
		}
		if s.loading != nil && !s.connection.caughtUp {
			s.cursor = "" // A stream does not say which values it has not sent yet.
		}
		s.connection.recoverFrom(s.life, stream, err, s.loading == nil && s.cursor != q.Cursor)
	}
	s.mu.Lock()
	s.isComplete = false
	s.values.stopTimers()
	s.mu.Unlock()
	s.connection.enter(Closed)
	close(s.stopped)
}

func (s *State) handle(e event) error {
	fields, err := e.envelope()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.changed.send()
	switch {
	case e.name == "tidings.gap" && !e.isExplained(), e.name == "tidings.stale":
		s.isOutdated, s.isComplete = true, false
	case e.name == "tidings.live" && s.loading != nil:
		s.swap()
	case fields != nil && (fields.Retain || fields.endsValue()):
		if err := s.apply(fields); err != nil {
			return malformed(e, err)
		}
		if cmp.Or(s.loading, s.values).bytes > s.maxBytes {
			return tooLarge(s.filter, s.maxBytes)
		}
	}
	// A load is finished first. Otherwise a row of notices would keep all changes from the application.
	if s.isOutdated && s.loading == nil {
		s.cursor = ""
		return errReconnect
	}
	s.cursor = cmp.Or(e.id, s.cursor)
	return nil
}

// apply expects the lock, as do the functions below.
func (s *State) apply(fields *envelope) (err error) {
	var e *entry
	if !fields.endsValue() {
		e = &entry{}
		if e.message, err = fields.message(); err != nil {
			return err
		}
		if fields.TTL != "" {
			ttl, err := time.ParseDuration(fields.TTL)
			if err != nil {
				return err
			}
			e.expiry = time.Now().Add(ttl)
		}
	}
	if s.loading != nil {
		s.loading.set(fields.Topic, e)
	} else {
		s.show(fields.Topic, e)
	}
	return nil
}

// show changes what the application sees. A nil entry removes the topic.
func (s *State) show(topic string, e *entry) {
	if e != nil && !e.expiry.IsZero() {
		if left := time.Until(e.expiry); left <= 0 {
			e = nil
		} else {
			e.timer = time.AfterFunc(left, func() { s.expire(topic, e) })
		}
	}
	old := s.values.message(topic)
	s.values.set(topic, e)
	if now := s.values.message(topic); !isSameValue(old, now) {
		s.changes.note(topic, old != nil, now != nil)
	}
}

func (s *State) swap() {
	for topic := range s.values.entries {
		if s.loading.entries[topic] == nil {
			s.show(topic, nil)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(s.loading.entries)) {
		s.show(topic, s.loading.entries[topic])
	}
	s.loading, s.isComplete = nil, !s.isOutdated
	// The result of Values cannot say that it is incomplete, so that call waits for the next load.
	if !isClosed(s.loaded) && (s.isPatient || s.isComplete) {
		s.connection.enter(Live) // before State returns
		close(s.loaded)
	}
}

// expire takes the lock.
func (s *State) expire(topic string, e *entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.values.entries[topic] == e {
		s.show(topic, nil)
		s.changed.send()
	}
}

// isSameValue also compares the data, because a restored cluster can use a position again.
func isSameValue(a, b *Message) bool {
	return a == b || a != nil && b != nil && a.Position == b.Position && a.Time.Equal(b.Time) && bytes.Equal(a.Data, b.Data)
}

func tooLarge(filter string, limit int) *Error {
	return errorf(ErrTooLarge, "The values of %s need more than %d bytes. Use a narrower filter.", filter, limit)
}

type entry struct {
	message *Message
	expiry  time.Time // zero without a time to live
	timer   *time.Timer
}

type valueMap struct {
	entries map[string]*entry
	bytes   int
}

func newValueMap() *valueMap { return &valueMap{entries: map[string]*entry{}} }

func (v *valueMap) message(topic string) *Message {
	if e := v.entries[topic]; e != nil {
		return e.message
	}
	return nil
}

func (v *valueMap) set(topic string, e *entry) {
	if old := v.entries[topic]; old != nil {
		if v.bytes -= old.message.cost(); old.timer != nil {
			old.timer.Stop()
		}
		delete(v.entries, topic)
	}
	if e != nil {
		v.entries[topic] = e
		v.bytes += e.message.cost()
	}
}

func (v *valueMap) stopTimers() {
	for _, e := range v.entries {
		if e.timer != nil {
			e.timer.Stop()
		}
	}
}

// A changeQueue lists the topics in which the reader's copy differs from the state. So it cannot outgrow the two.
type changeQueue struct {
	order      list.List
	byTopic    map[string]*list.Element
	isComplete bool // as far as the reader knows
}

type pendingChange struct {
	topic     string
	readerHas bool // a value for the topic
}

func (q *changeQueue) note(topic string, hadValue, hasValue bool) {
	switch e := q.byTopic[topic]; {
	case e == nil:
		q.byTopic[topic] = q.order.PushBack(pendingChange{topic, hadValue})
	case !hasValue && !e.Value.(pendingChange).readerHas:
		q.order.Remove(e)
		delete(q.byTopic, topic)
	}
}

// take reports a loss of completeness before the values, and its return after them.
func (q *changeQueue) take(values *valueMap, isComplete bool) (change Change, found bool) {
	if q.isComplete != isComplete && (!isComplete || q.order.Len() == 0) {
		q.isComplete = isComplete
		return Change{IsComplete: isComplete}, true
	}
	if q.order.Len() == 0 {
		return Change{}, false
	}
	topic := q.order.Remove(q.order.Front()).(pendingChange).topic
	delete(q.byTopic, topic)
	return Change{Topic: topic, Value: values.message(topic), IsComplete: q.isComplete}, true
}
