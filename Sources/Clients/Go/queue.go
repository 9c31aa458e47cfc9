package tidings

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	maxBatchBytes      = 256 << 10 // of a request's body; a larger message travels alone
	maxBatchMessages   = 1000
	maxGrantHeader     = 6000 // bytes of grants in one request
	maxPublishRequests = 4
	maxRetryRequests   = 2                      // of those, so that a shard that is down leaves room for the others
	slowRequest        = 100 * time.Millisecond // after which the next request does not wait for this one
	maxQueueBytes      = 32 << 20
	messageOverhead    = 512 // what a message counts in memory, besides its payload and topic
	maxUnstoredWait    = time.Second
	unstoredPause      = 250 * time.Millisecond
)

// An outgoing message is a call of Publish that has no outcome yet.
type outgoing struct {
	ctx        context.Context
	result     *PublishResult
	topic, key string
	event      []byte // in JSON, without ifStored
	cost       int
	unstored   bool
	began      time.Time

	queue    *topicQueue   // nil while the message waits for room
	element  *list.Element // in its topic or among those that wait for room; nil at the end
	releases []func() bool // stop its timer, and the watch on its context

	inFlight  bool
	uncertain bool // An attempt may have stored it.
	renewed   bool // A node has refused its credentials once.
	alone     bool // A node has refused a whole request, and this message may be the reason.
}

type topicState int

const (
	topicIdle          topicState = iota // is new, or has been forgotten
	topicReady                           // is in a list of topics for the next request
	topicSending                         // is in a request
	topicAwaitingGrant                   // waits for the application's function
	topicBackingOff                      // waits to retry a stored message
	topicPaused                          // has lost an unstored message, and has no stored one
)

// A topicQueue has the messages of one topic in the order of their calls. It is in at most one request at a time.
type topicQueue struct {
	name        string
	messages    list.List
	state       topicState
	changes     int // of the state, so that a timer can tell that its wait is over already
	failures    int // attempts since the last success
	since       time.Time
	lastFailure *Error
}

func (t *topicQueue) enter(state topicState) {
	t.state, t.since = state, time.Now()
	t.changes++
}

// all returns a copy, so that the caller can remove messages.
func (t *topicQueue) all() []*outgoing { return messagesOf(&t.messages) }

func (t *topicQueue) front() *outgoing { return t.messages.Front().Value.(*outgoing) }

func messagesOf(l *list.List) []*outgoing {
	messages := make([]*outgoing, 0, l.Len())
	for e := l.Front(); e != nil; e = e.Next() {
		messages = append(messages, e.Value.(*outgoing))
	}
	return messages
}

// A publisher keeps the order of each topic, and lets the messages of all topics share requests. This file has what
// waits, and batch.go what is sent.
//
// All methods but add and close expect that the caller holds the lock.
type publisher struct {
	client *Client

	mu            sync.Mutex
	topics        map[string]*topicQueue
	fresh, failed []*topicQueue                   // the topics that are ready, by the result of their last attempt
	awaitingGrant map[chan struct{}][]*topicQueue // by the call of the application's function
	awaitingRoom  list.List
	bytes         int
	closed        bool

	requests, retryRequests int
	blocker                 *batch // the newest request, until it is slow or any request ends
	isSigningIn             bool   // A request waits for the token, and will take the topics that are ready then.
	batchBytes              int    // below maxBatchBytes if a node has a lower limit
	wrongNodes              map[string]bool

	reports []func() // call the application's logger, which must not happen under the lock
}

func newPublisher(c *Client) *publisher {
	return &publisher{
		client: c, topics: map[string]*topicQueue{}, awaitingGrant: map[chan struct{}][]*topicQueue{},
		batchBytes: maxBatchBytes, wrongNodes: map[string]bool{},
	}
}

// update makes a change under the lock, and then starts whatever the change has made possible.
func (p *publisher) update(change func()) {
	p.mu.Lock()
	change()
	p.admitWaiting()
	p.startRequest()
	reports := p.reports
	p.reports = nil
	p.mu.Unlock()
	for _, report := range reports {
		report()
	}
}

func (p *publisher) after(delay time.Duration, change func()) (stop func() bool) {
	return time.AfterFunc(delay, func() { p.update(change) }).Stop
}

// add gives a message its place in the order. If the queue is full, the message waits for room or fails.
func (p *publisher) add(m *outgoing, waitsForRoom bool) {
	p.update(func() {
		switch {
		case m.ctx.Err() != nil:
			p.report(m, Receipt{}, errorf(m.ctx.Err(), "The message was not sent."))
			return
		case p.closed:
			p.giveUp(m, closedBeforeSending())
			return
		case p.hasRoomFor(m) && (!waitsForRoom || m.unstored || p.awaitingRoom.Len() == 0):
			p.admit(m)
		case waitsForRoom && !m.unstored:
			m.element = p.awaitingRoom.PushBack(m)
			m.releases = append(m.releases, p.after(p.client.retryFor, func() {
				if m.element != nil && m.queue == nil {
					p.giveUp(m, queueFull())
				}
			}))
		default:
			p.giveUp(m, queueFull())
			return
		}
		m.releases = append(m.releases, context.AfterFunc(m.ctx, func() { p.update(func() { p.cancel(m) }) }))
	})
}

func (p *publisher) hasRoomFor(m *outgoing) bool {
	return p.bytes == 0 || p.bytes+m.cost <= maxQueueBytes
}

func (p *publisher) admitWaiting() {
	for e := p.awaitingRoom.Front(); e != nil && p.hasRoomFor(e.Value.(*outgoing)); e = p.awaitingRoom.Front() {
		p.admit(p.awaitingRoom.Remove(e).(*outgoing))
	}
}

func (p *publisher) admit(m *outgoing) {
	t := p.topics[m.topic]
	if t == nil {
		t = &topicQueue{name: m.topic}
		p.topics[m.topic] = t
	}
	m.queue, m.element = t, t.messages.PushBack(m)
	p.bytes += m.cost
	if m.unstored {
		m.releases = append(m.releases, p.after(maxUnstoredWait, func() {
			if m.element != nil && !m.inFlight {
				p.drop(m)
			}
		}))
	}
	switch {
	case t.state == topicIdle, t.state == topicPaused && !m.unstored:
		p.resume(t)
	case m.unstored && (t.state == topicPaused || t.state == topicBackingOff):
		p.keepNewestUnstored(t)
	}
}

// resume makes a topic ready for the next request, or forgets it if it has no messages.
func (p *publisher) resume(t *topicQueue) {
	switch {
	case t.messages.Len() == 0:
		t.enter(topicIdle)
		delete(p.topics, t.name)
	case t.failures > 0:
		t.enter(topicReady)
		p.failed = append(p.failed, t)
	default:
		t.enter(topicReady)
		p.fresh = append(p.fresh, t)
	}
}

// hold keeps topics out of requests for a time. One timer resumes them all, so that they share a request again.
func (p *publisher) hold(topics []*topicQueue, state topicState, delay time.Duration) {
	changes := make([]int, len(topics))
	for i, t := range topics {
		t.enter(state)
		p.keepNewestUnstored(t)
		changes[i] = t.changes
	}
	p.after(delay, func() {
		for i, t := range topics {
			if t.changes == changes[i] {
				p.resume(t)
			}
		}
	})
}

func (p *publisher) keepNewestUnstored(t *topicQueue) {
	var older *outgoing
	for _, m := range t.all() {
		if m.unstored {
			if older != nil {
				p.drop(older)
			}
			older = m
		}
	}
}

// cancel releases the caller. A message that may be stored stays in the queue, or a later one could overtake it.
func (p *publisher) cancel(m *outgoing) {
	switch {
	case m.element == nil:
	case m.inFlight || m.uncertain:
		p.report(m, Receipt{}, errorf(m.ctx.Err(), "The message was already on its way, and may be stored.").maybeStored())
	default:
		p.finish(m, Receipt{}, errorf(m.ctx.Err(), "The message was not published. %s", p.obstacle(m)))
	}
}

// obstacle says why a message is still waiting.
func (p *publisher) obstacle(m *outgoing) string {
	switch t := m.queue; {
	case t == nil:
		return queueFull().Detail
	case t.failures > 0 && t.lastFailure != nil:
		return t.lastFailure.Detail
	case t.state == topicAwaitingGrant:
		return "The grants function has not returned yet."
	case p.client.tokens.isFetching(tokenKey):
		return "The token function has not returned yet."
	}
	return "It was waiting for earlier messages."
}

func (p *publisher) close() {
	p.update(func() {
		p.closed = true
		messages := messagesOf(&p.awaitingRoom)
		for _, t := range p.topics {
			messages = append(messages, t.all()...)
		}
		for _, m := range messages {
			failure := closedBeforeSending()
			if m.inFlight || m.uncertain {
				failure = errorf(ErrUnavailable, "The client was closed while the message was on its way.").maybeStored()
				failure.cause = ErrClosed
			}
			p.giveUp(m, failure)
		}
	})
}

// fail ends a message with an error. If the message may still arrive at its shard, a later one could be stored before
// it, so the rest of its topic fails too.
func (p *publisher) fail(m *outgoing, cause *Error) {
	if m.element == nil {
		return
	}
	affected := []*outgoing{m}
	if m.uncertain {
		affected = m.queue.all()
	}
	for _, each := range affected {
		if failure := *cause; each == m || each.uncertain {
			failure.MaybeStored = each.uncertain
			p.finish(each, Receipt{}, &failure)
		} else {
			p.giveUp(each, errorf(ErrNotSent, "An earlier message of %s has an unknown outcome: %s", m.topic, cause.Detail))
		}
	}
}

// giveUp ends a message for a reason that is not its own fault. For an unstored message, that is no error.
func (p *publisher) giveUp(m *outgoing, failure *Error) {
	if m.unstored {
		p.drop(m)
	} else {
		p.finish(m, Receipt{}, failure)
	}
}

func (p *publisher) drop(m *outgoing) { p.finish(m, Receipt{Dropped: true}, nil) }

// finish takes a message out of the queue, and reports its outcome.
func (p *publisher) finish(m *outgoing, receipt Receipt, failure *Error) {
	switch t := m.queue; {
	case m.element == nil:
	case t == nil:
		p.awaitingRoom.Remove(m.element)
	default:
		t.messages.Remove(m.element)
		p.bytes -= m.cost
		if t.messages.Len() == 0 && t.state != topicSending && t.state != topicPaused {
			p.resume(t)
		}
	}
	for _, release := range m.releases {
		release()
	}
	m.element, m.releases = nil, nil
	p.report(m, receipt, failure)
}

// report does nothing if the caller has its outcome already, because it has cancelled the call.
func (p *publisher) report(m *outgoing, receipt Receipt, failure *Error) {
	if isClosed(m.result.done) {
		return
	}
	m.result.receipt = receipt
	if failure != nil {
		failure.Key, m.result.err = m.key, failure
		if !m.result.isWatched.Load() {
			p.reports = append(p.reports, func() {
				p.client.log.WarnContext(m.ctx, "tidings: a publish has failed", "topic", m.topic, "error", failure)
			})
		}
	}
	close(m.result.done)
}

func closedBeforeSending() *Error {
	failure := errorf(ErrNotSent, "The client was closed before the message was sent. Wait for your publishes first.")
	failure.cause = ErrClosed
	return failure
}

func queueFull() *Error {
	return errorf(ErrQueueFull,
		"%d MiB of messages are waiting to be sent. Wait for earlier publishes, or publish less.", maxQueueBytes>>20)
}
