package tidings

import (
	"cmp"
	"errors"
	"slices"
	"time"
)

const maxFilters = 1024 // of one request

type filterState int

const (
	filterWaiting filterState = iota // for its grant, or for the end of a backoff
	filterReady                      // to be named in "added"
	filterKept                       // The subscription's cursor is for this filter.
	filterGone
)

// A filter is one stay in a room: from Subscribe or Add to Remove. A filter that has joined, and is not kept, is set
// aside. Its start is then the cursor at which it has stopped.
type filter struct {
	name  string
	state filterState
	start Start

	isInitial bool          // It is an argument of Subscribe, and not of Add.
	settled   chan struct{} // closed when the filter has joined or is gone
	cursor    string        // at which it has joined
	err       error         // why it has not

	joinedAt, asideAt int // on the subscription's clock, or 0

	grant       *credential // the last one that the application has returned
	isRenewed   bool        // A node has refused it once, and has not accepted it since.
	failures    int
	lastFailure *Error
}

func (f *filter) isSetAside() bool { return f.joinedAt > 0 && f.state != filterKept }

func (f *filter) settle(cursor string, err error) {
	if !isClosed(f.settled) {
		f.cursor, f.err = cursor, err
		close(f.settled)
	}
}

func namesOf(filters []*filter) []string {
	names := make([]string, len(filters))
	for i, f := range filters {
		names[i] = f.name
	}
	return names
}

func anyMatches(filters []*filter, topic string) bool {
	return slices.ContainsFunc(filters, func(f *filter) bool { return matches(f.name, topic) })
}

// The methods in this file expect that the caller holds the subscription's lock, unless they say otherwise.

func (s *Subscription) find(name string) *filter {
	if i := slices.IndexFunc(s.filters, func(f *filter) bool { return f.name == name }); i >= 0 {
		return s.filters[i]
	}
	return nil
}

func (s *Subscription) selectFilters(condition func(*filter) bool) []*filter {
	return slices.DeleteFunc(slices.Clone(s.filters), func(f *filter) bool { return !condition(f) })
}

func (s *Subscription) create(name string, state filterState, start Start) *filter {
	f := &filter{name: name, state: state, start: start, settled: make(chan struct{})}
	s.filters = append(s.filters, f)
	return f
}

// join gets the grants of new filters while the present stream runs, and gives up on them after RetryFor.
func (s *Subscription) join(filters ...*filter) {
	s.prepare(filters, nil)
	time.AfterFunc(s.client.retryFor, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		_, connectionFailure := s.connection.status()
		for _, f := range filters {
			if isClosed(f.settled) {
				continue
			}
			failure := *cmp.Or(f.lastFailure, connectionFailure, errorf(ErrUnavailable, "The filter %s has not started.", f.name))
			if s.client.giveUp(&failure); failure.limited {
				failure.Kind = ErrLimit
			}
			s.lose(f, &failure)
		}
	})
}

// prepare makes filters ready as soon as they have their grants. After a failure, it backs off first.
func (s *Subscription) prepare(filters []*filter, failure *Error) {
	if len(filters) == 0 {
		return
	}
	failures := 0
	for _, f := range filters {
		s.withdraw(f)
		if f.state, f.lastFailure = filterWaiting, failure; failure != nil {
			f.failures++
			failures = max(failures, f.failures)
		}
	}
	s.client.spawn(func() {
		if failure != nil {
			s.client.pause(s.running, s.client.backoff(failures, failure.RetryAfter), failure)
		}
		s.fetchGrants(filters)
	})
}

// fetchGrants runs without the lock. The filters of each call of the application's function continue on their own.
func (s *Subscription) fetchGrants(filters []*filter) {
	p, err := s.client.prove(s.running, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.receiveGrants(filters, nil, err)
		return
	}
	filters = stillWaiting(filters)
	grants, calls := s.client.grantsFor(s.running, namesOf(filters), p.token.claims.readable), map[chan struct{}][]*filter{}
	for _, f := range filters {
		calls[grants[f.name].done] = append(calls[grants[f.name].done], f)
	}
	for _, filters := range calls {
		s.client.spawn(func() {
			err := s.client.grants.await(s.running, grants[filters[0].name])
			s.mu.Lock()
			defer s.mu.Unlock()
			s.receiveGrants(filters, grants, err)
		})
	}
}

func stillWaiting(filters []*filter) []*filter {
	return slices.DeleteFunc(slices.Clone(filters), func(f *filter) bool { return f.state != filterWaiting })
}

func (s *Subscription) receiveGrants(filters []*filter, grants map[string]*credential, err error) {
	filters = stillWaiting(filters)
	switch {
	case s.isEnded():
	case err == nil:
		for _, f := range filters {
			f.state, f.grant, f.lastFailure = filterReady, grants[f.name], nil
		}
		s.reconsider()
	case errors.Is(err, ErrUnavailable):
		s.prepare(filters, explain(err, ""))
	default:
		for _, f := range filters {
			s.lose(f, explain(err, ""))
		}
	}
}

// keep makes filters a part of the cursor.
func (s *Subscription) keep(filters []*filter, cursor string) {
	s.clock++
	for _, f := range filters {
		f.state, f.joinedAt = filterKept, cmp.Or(f.joinedAt, s.clock)
		f.settle(cursor, nil)
	}
}

// setAside lets the other filters go on without this one, which can later continue at the cursor.
func (s *Subscription) setAside(f *filter, cursor string) {
	wasKept := isKept(f)
	s.keep([]*filter{f}, cursor)
	f.state, f.start, f.asideAt = filterReady, After(cursor), s.clock
	if wasKept { // Its cursor is before the filters that have joined while the inbox was full.
		f.asideAt = max(s.cursorAt, f.joinedAt)
	}
}

// moveTo takes the cursor of the kept filters. While a filter is set aside, the application keeps seeing an older
// cursor, because a subscription that starts at the new one would lose that filter's messages.
func (s *Subscription) moveTo(cursor string) {
	if s.cursor = cursor; !slices.ContainsFunc(s.filters, (*filter).isSetAside) {
		s.visibleCursor = cursor
	}
}

// applyRefusals decides about each filter that a node has left out. It returns an error if the request must be repeated.
func (s *Subscription) applyRefusals(p *plan, refusals []refusal) (repeat error) {
	var renewed, delayed []*filter
	var delay *Error
	var lost []func()
	for _, r := range refusals {
		f := s.find(r.Topic)
		if f == nil || !p.has(f) {
			continue
		}
		failure := r.asError()
		grant, hadGrant := p.proof.grants[f.name]
		used := proof{p.proof.token, map[string]*credential{f.name: grant}}
		isTemporary := failure.Kind == ErrUnavailable || failure.isAboutAccess() && !hadGrant
		switch {
		case isTemporary:
		case failure.isAboutAccess() && !f.isRenewed && s.client.renew(used):
			f.isRenewed, f.grant = true, nil
		default:
			lost = append(lost, func() { s.lose(f, failure) })
			continue
		}
		if f.state == filterKept {
			// The filters of Subscribe begin together, and a refusal is the result of that call.
			if s.cursor == "" || !isClosed(f.settled) && !isTemporary {
				s.withdraw(f)
				if repeat = cmp.Or(repeat, errReconnect); isTemporary {
					repeat = failure
				}
				continue
			}
			s.setAside(f, s.cursor)
		}
		if failure.Kind == ErrUnavailable {
			delayed, delay = append(delayed, f), failure
		} else {
			renewed = append(renewed, f)
		}
	}
	s.prepare(renewed, nil)
	s.prepare(delayed, delay)
	for _, lose := range lost {
		lose()
	}
	return repeat
}

// lose gives up a filter for good.
func (s *Subscription) lose(f *filter, failure *Error) {
	failure.Topics = []string{f.name}
	switch {
	case f.state == filterGone || s.isEnded():
	case f.joinedAt == 0 && !f.isInitial:
		s.remove(f, failure) // Add returns the error.
	case s.isOpenEnded || s.options.OnRefused != nil && len(s.filters) > 1:
		s.inbox.put(item{refusal: failure, cursor: s.visibleCursor})
		s.remove(f, nil)
	default:
		s.finish(failure)
	}
}

func (s *Subscription) remove(f *filter, err error) {
	s.filters = slices.DeleteFunc(s.filters, func(other *filter) bool { return other == f })
	f.state, s.allClosed = filterGone, false
	f.settle("", err)
	s.withdraw(f)
	s.reconsider()
}

// leave is remove at the application's request. It also discards the filter's messages that are not taken yet.
func (s *Subscription) leave(f *filter, reason error) {
	if s.plan != nil && s.plan.has(f) {
		s.plan.isOutdated = true
	}
	s.remove(f, errorf(reason, "The filter %s was removed before it had started.", f.name))
	remaining := s.selectFilters(func(f *filter) bool { return f.joinedAt > 0 })
	s.inbox.purge(func(it *item) bool { return it.refusal == nil && !it.narrowTo(remaining) })
}
