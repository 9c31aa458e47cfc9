package tidings

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"time"
)

const (
	stallTimeout = 2 * time.Second // for which a full inbox keeps its connection, if the application takes nothing
	maxGrantWait = time.Second     // after which the other filters continue without the one whose grant is missing
)

// A plan is one request of a subscription. The kept filters catch up first, and then the node sends the start of the
// added ones, which is held back until it is complete. So a stream can break anywhere, and nothing must be undone.
type plan struct {
	ctx    context.Context
	cancel context.CancelFunc
	query  query
	proof  proof

	kept, added []*filter
	isAlone     bool // The inbox is full, so the kept filters are not in the request.
	isOutdated  bool // The stream has a filter that the application has removed.

	refusals   []refusal
	isAccepted bool // All refusals have arrived.
	isHolding  bool
	held       []item
	heldBytes  int
}

func (p *plan) has(f *filter) bool { return slices.Contains(p.kept, f) || slices.Contains(p.added, f) }

// withdraw takes a filter out of the present request. It expects the lock.
func (s *Subscription) withdraw(f *filter) {
	if p := s.plan; p != nil {
		isIt := func(other *filter) bool { return other == f }
		wasAdded := slices.Contains(p.added, f)
		p.kept, p.added = slices.DeleteFunc(p.kept, isIt), slices.DeleteFunc(p.added, isIt)
		// Unless the node has refused it, the node would still send its messages.
		p.isOutdated = p.isOutdated || wasAdded && !slices.ContainsFunc(p.refusals, func(r refusal) bool { return r.Topic == f.name })
	}
}

// reconsider ends a stream that no longer has the right filters. One that is adding filters finishes that first, or
// frequent calls of Add would keep each other from succeeding. It expects the lock.
func (s *Subscription) reconsider() {
	s.changed.send()
	if p := s.plan; p != nil && len(p.added) == 0 && (p.isOutdated || p.isAlone || len(s.nextAdded()) > 0) {
		p.cancel()
	}
}

// nextAdded returns the first filter that is ready, and all others with the same start. It expects the lock.
func (s *Subscription) nextAdded() []*filter {
	if s.cursor == "" && slices.ContainsFunc(s.filters, isKept) {
		return nil // A request has only one start, and the filters of Subscribe still need theirs.
	}
	ready := s.selectFilters(func(f *filter) bool { return isAwaited(f) || f.state == filterReady && !s.isStalled })
	if len(ready) == 0 {
		return nil
	}
	start := ready[0].start
	return slices.DeleteFunc(ready, func(f *filter) bool { return !f.start.equals(start) })
}

func isKept(f *filter) bool    { return f.state == filterKept }
func isAwaited(f *filter) bool { return f.state == filterReady && f.joinedAt == 0 }

// run reads one stream after another, until the subscription ends.
func (s *Subscription) run() {
	for !s.isEnded() {
		if p := s.makePlan(); p != nil {
			s.follow(p)
			p.cancel()
			continue
		}
		select {
		case <-s.changed:
		case <-s.inbox.drained:
		case <-s.running.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finish(ErrClosed)
}

// makePlan returns nil if the subscription needs no stream at the moment.
func (s *Subscription) makePlan() *plan {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.plan = nil
	if s.isStalled {
		s.isStalled = !s.inbox.holdsLessThan(1)
	} else {
		s.isStalled = !s.inbox.holdsLessThan(inboxItems) && slices.ContainsFunc(s.filters, isAwaited)
	}
	p := &plan{added: s.nextAdded(), isAlone: s.isStalled}
	if s.isStalled {
		s.connection.enter(CatchingUp)
	} else if p.kept = s.selectFilters(isKept); len(p.kept) == 0 && len(p.added) > 0 && p.added[0].isSetAside() {
		// Without other filters, theirs can be the subscription's cursor.
		s.keep(p.added, "")
		s.moveTo(p.added[0].start.cursor)
		s.cursorAt = p.added[0].asideAt
		p.kept, p.added, s.allClosed = p.added, nil, false
	}
	if len(p.added) == 0 && (len(p.kept) == 0 || s.allClosed) {
		switch {
		case s.isStalled:
		case slices.ContainsFunc(s.filters, func(f *filter) bool { return f.isSetAside() || f.isInitial && !isKept(f) }):
			s.connection.enter(Connecting)
		default:
			s.connection.enter(Live)
		}
		return nil
	}

	q := query{Topics: namesOf(slices.Concat(p.kept, p.added)), Added: namesOf(p.added), Newest: s.options.Newest}
	if s.options.Deletions {
		q.Notify = []string{"stale"}
	}
	if len(p.kept) > 0 {
		q.Cursor = s.cursor
	}
	switch {
	case len(p.added) > 0:
		start := p.added[0].start
		q.AddedCursor, q.Last, q.Retained = start.cursor, start.last, start.retained
	case s.cursor == "" && s.options.Consumer != "":
		// Once there is a cursor, it replaces the consumer, which would begin at its last acknowledgement again.
		q.Consumer, q.Ack = s.options.Consumer, "explicit"
	case s.cursor == "":
		// A stream that breaks before its first cursor sends all retained messages again.
		start := s.options.Start
		q.Since, q.Last, q.Retained, p.isHolding = start.since, start.last, start.retained, true
	}
	q.SkipRefused = s.options.Consumer == ""
	p.query, s.plan, s.allClosed = q, p, false
	p.ctx, p.cancel = context.WithCancel(s.running)
	return p
}

// follow reads the stream of a plan to its end, and waits until the next one is due.
func (s *Subscription) follow(p *plan) {
	s.mu.Lock()
	r := request{
		forever: true,
		grows:   slices.ContainsFunc(p.added, func(f *filter) bool { return !f.isInitial }),
		prove:   func(ctx context.Context) (proof, error) { return s.prove(ctx, p) },
	}
	from := s.cursor
	s.mu.Unlock()

	stream, err := s.connection.open(p.ctx, p.query, r)
	if stream == nil {
		if failure := s.handleNoStream(p, err); failure != nil {
			s.connection.backOff(p.ctx, failure)
		}
		return
	}
	if s.options.Consumer != "" {
		s.mu.Lock()
		s.keep(p.kept, "") // Its stream may stay silent.
		s.mu.Unlock()
	}
	err = s.connection.read(p.ctx, stream, func(e event) error {
		if err := s.handle(p, e); err != nil {
			return err
		}
		return s.awaitRoom(p)
	})
	s.mu.Lock()
	hasProgressed := s.cursor != from
	s.mu.Unlock()
	s.connection.recoverFrom(p.ctx, stream, err, hasProgressed)
}

// prove gives a request the grants that the application returns in time. The node refuses the filters without one,
// unless a rule allows them, and they are then set aside.
func (s *Subscription) prove(ctx context.Context, p *plan) (result proof, err error) {
	if p.query.Cursor == "" && len(p.query.Added) == 0 || !p.query.SkipRefused {
		p.proof, err = s.client.prove(ctx, p.query.Topics) // No filter could be set aside.
		return p.proof, err
	}
	if result, err = s.client.prove(ctx, nil); err != nil {
		return result, err
	}
	result.grants = s.client.grantsFor(ctx, p.query.Topics, result.token.claims.readable)
	ctx, cancel := context.WithTimeout(ctx, maxGrantWait)
	defer cancel()
	for _, grant := range result.grants {
		select {
		case <-grant.done:
		case <-ctx.Done():
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	p.proof = proof{result.token, map[string]*credential{}}
	for _, f := range slices.Concat(p.kept, p.added) {
		switch grant := result.grants[f.name]; {
		case grant.isDone() && grant.err == nil:
			f.grant, p.proof.grants[f.name] = grant, grant
		case f.grant != nil && !f.grant.claims.hasExpired():
			p.proof.grants[f.name] = f.grant
		}
	}
	return p.proof, nil
}

// handleNoStream acts on a request that was refused, or has found all its topics closed. It returns a reason to back off.
func (s *Subscription) handleNoStream(p *plan, err error) *Error {
	s.mu.Lock()
	defer s.mu.Unlock()
	failure := new(Error)
	switch {
	case p.ctx.Err() != nil:
	case err == nil:
		s.keep(p.kept, s.cursor)
		if s.allClosed = true; !s.isOpenEnded && len(p.kept) == len(s.filters) {
			s.finish(io.EOF)
		}
	case errors.As(err, &failure) && len(failure.refusals) > 0:
		p.refusals = failure.refusals
		if errors.As(s.applyRefusals(p, p.refusals), &failure) {
			return failure
		}
	case len(p.query.Added) > 0 && (failure.Kind == ErrLimit || failure.Kind == ErrInvalidRequest):
		// The kept filters have worked without the added ones.
		var returning []*filter
		for _, f := range slices.Clone(p.added) {
			if own := *failure; f.isSetAside() && failure.Kind == ErrLimit {
				returning = append(returning, f)
			} else {
				s.lose(f, &own)
			}
		}
		s.prepare(returning, failure)
	default:
		s.finish(err)
	}
	return nil
}

// awaitRoom returns errReconnect if the application takes nothing from a full inbox, or waits for Add.
func (s *Subscription) awaitRoom(p *plan) error {
	if p.isHolding && p.query.AddedCursor == "" || p.isAlone || s.inbox.holdsLessThan(inboxItems) {
		return nil
	}
	for timeout, isOver := time.After(stallTimeout), false; !s.inbox.holdsLessThan(inboxItems); {
		s.mu.Lock()
		s.isStalled = isOver || slices.ContainsFunc(s.filters, isAwaited)
		isStalled := s.isStalled
		s.mu.Unlock()
		if isStalled || p.ctx.Err() != nil {
			return errReconnect
		}
		select {
		case <-s.inbox.drained:
		case <-s.changed:
		case <-p.ctx.Done():
		case <-timeout:
			isOver = true
		}
	}
	return nil
}

func (s *Subscription) handle(p *plan, e event) error {
	if e.name == "tidings.refused" {
		var r refusal
		err := json.Unmarshal(e.data, &r)
		s.mu.Lock()
		defer s.mu.Unlock()
		p.refusals = append(p.refusals, r)
		return malformed(e, err)
	}
	it, err := interpret(e)
	if err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if !p.isAccepted && p.ctx.Err() == nil {
		if err := s.accept(p); err != nil {
			return err
		}
	}
	if p.ctx.Err() != nil {
		return errReconnect
	}
	switch {
	case e.name == "tidings.starting":
		p.isHolding = true
	case e.name == "tidings.checkpoint" || e.name == "tidings.started":
		var notice struct{ Cursor, AddedCursor string }
		if err := json.Unmarshal(e.data, &notice); err != nil {
			return malformed(e, err)
		}
		if e.name == "tidings.started" {
			s.completeAdded(p, notice.Cursor)
		} else {
			s.passCheckpoint(p, notice.AddedCursor)
		}
	case p.isHolding && (len(p.query.Added) > 0 || e.id == ""):
		return s.hold(p, it)
	case p.isHolding:
		if it != nil {
			p.held = append(p.held, it.at(e.id))
		}
		s.moveTo(e.id)
		s.inbox.putAll(p.held, e.id)
		s.keep(p.kept, e.id)
		p.held, p.isHolding = nil, false
		s.reconsider()
	case !p.isAlone:
		s.deliver(p, it, e.id)
	}
	if e.name == "tidings.closed" && !s.options.Deletions && !slices.ContainsFunc(p.query.Topics, hasWildcard) {
		s.connection.expectsEnd = true
	}
	return nil
}

// accept is called at the first event after the refusals. It expects the lock, as do the functions below.
func (s *Subscription) accept(p *plan) error {
	p.isAccepted = true
	repeat := s.applyRefusals(p, p.refusals)
	for _, f := range slices.Concat(p.kept, p.added) {
		f.isRenewed, f.failures, f.grant = false, 0, p.proof.grants[f.name]
	}
	if repeat != nil {
		return repeat
	}
	if s.cursor != "" {
		s.keep(p.kept, s.cursor)
	}
	s.reconsider()
	return nil
}

func (s *Subscription) deliver(p *plan, it *item, cursor string) {
	if cursor != "" {
		s.moveTo(cursor)
	}
	if it != nil && (!p.isOutdated || it.narrowTo(p.kept)) {
		s.inbox.put(it.at(s.visibleCursor))
	} else {
		s.inbox.putAll(nil, s.visibleCursor)
	}
}

// hold keeps a part of a start. If that is too large, the filter with the most bytes fails.
func (s *Subscription) hold(p *plan, it *item) error {
	if it == nil {
		return nil
	}
	if p.held = append(p.held, *it); it.message != nil {
		p.heldBytes += it.message.cost()
	}
	if p.heldBytes <= maxStateBytes {
		return nil
	}
	var largest *filter
	most, starting := 0, p.added
	if len(p.query.Added) == 0 {
		starting = p.kept
	}
	for _, f := range starting {
		bytes := 0
		for _, held := range p.held {
			if held.message != nil && matches(f.name, held.message.Topic) {
				bytes += held.message.cost()
			}
		}
		if bytes > most {
			largest, most = f, bytes
		}
	}
	if largest != nil && !p.isOutdated {
		s.lose(largest, tooLarge(largest.name, maxStateBytes))
	}
	return errReconnect
}

// takeHeld returns what has arrived of the start of the added filters.
func (s *Subscription) takeHeld(p *plan) []item {
	// A filter that was set aside must not repeat what an overlapping filter has delivered meanwhile.
	overlapping := s.selectFilters(func(f *filter) bool {
		return isKept(f) && slices.ContainsFunc(p.added, func(added *filter) bool { return f.joinedAt <= added.asideAt })
	})
	var items []item
	for _, it := range p.held {
		if it.narrowTo(p.added) && (it.message == nil || !anyMatches(overlapping, it.message.Topic)) {
			items = append(items, it.at(s.visibleCursor))
		}
	}
	p.held, p.heldBytes = nil, 0
	return items
}

// passCheckpoint delivers a part of what returning filters have missed. A later request continues after that part.
func (s *Subscription) passCheckpoint(p *plan, cursor string) {
	s.inbox.putAll(s.takeHeld(p), s.visibleCursor)
	for _, f := range p.added {
		f.start = After(cursor)
	}
}

// completeAdded delivers the rest of the start of the added filters. The new cursor counts only after its last item.
func (s *Subscription) completeAdded(p *plan, cursor string) {
	items := s.takeHeld(p)
	if p.isAlone {
		for _, f := range p.added {
			s.setAside(f, cursor)
		}
	} else {
		s.keep(p.added, cursor)
		s.moveTo(cursor)
		s.cursorAt = s.clock
	}
	s.inbox.putAll(items, s.visibleCursor)
	p.kept, p.added, p.isHolding = slices.Concat(p.kept, p.added), nil, false
	s.reconsider()
}

// interpret returns nil for an event that the application does not see.
func interpret(e event) (*item, error) {
	it := &item{size: len(e.data)}
	switch e.name {
	case "tidings.gap":
		if e.isExplained() {
			return nil, nil
		}
		it.gap = &GapError{}
		return it, malformed(e, json.Unmarshal(e.data, it.gap))
	case "tidings.stale":
		// The deletion of a filter without wildcards always comes as an event.
		it.gap = &GapError{Reason: "stale"}
		if err := json.Unmarshal(e.data, it.gap); err != nil || !slices.ContainsFunc(it.gap.Topics, hasWildcard) {
			return nil, malformed(e, err)
		}
		return it, nil
	case "tidings.closed":
		return nil, nil
	}
	message, _, err := e.message()
	if message == nil {
		return nil, err
	}
	it.message = message
	return it, nil
}
