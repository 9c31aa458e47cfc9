package tidings

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"
)

// A batch is one request to /v1/publish. Each stored message names the one before it in its topic as ifStored. So the
// node stores a prefix of each topic, and the rest can be sent again without changing the order.
type batch struct {
	isRetry bool
	parts   []batchPart
	count   int
	body    []byte
	proof   proof
	node    string
}

type batchPart struct {
	topic    *topicQueue
	messages []*outgoing
}

// A publishAnswer is what a node says about one message.
type publishAnswer struct {
	Position, Cursor string
	Duplicate        bool
	Error            *problem
}

// startRequest sends at once if no request is under way. Otherwise, messages gather until one ends or is slow.
func (p *publisher) startRequest() {
	fresh, failed := firstReady(&p.fresh), firstReady(&p.failed)
	if p.retryRequests == maxRetryRequests {
		failed = nil
	}
	if p.blocker != nil || p.isSigningIn || p.requests == maxPublishRequests || fresh == nil && failed == nil {
		return
	}
	b, first := &batch{}, fresh
	if failed != nil && (fresh == nil || failed.since.Before(fresh.since)) {
		b.isRetry, first = true, failed
		p.retryRequests++
	}
	p.requests++
	p.blocker, p.isSigningIn = b, true
	stop := p.after(slowRequest, func() {
		if p.blocker == b {
			p.blocker = nil
		}
	})
	// The request has the values of one call's context, for example for tracing.
	values := context.WithoutCancel(first.front().ctx)
	p.client.spawn(func() {
		defer stop()
		p.send(values, b)
	})
}

// firstReady skips the topics that have lost all their messages since they became ready.
func firstReady(topics *[]*topicQueue) *topicQueue {
	for ; len(*topics) > 0; *topics = (*topics)[1:] {
		if t := (*topics)[0]; t.state == topicReady {
			return t
		}
	}
	return nil
}

// send runs without the lock. It chooses its messages only when it has the token, so that none gets stale meanwhile.
func (p *publisher) send(ctx context.Context, b *batch) {
	c := p.client
	ctx, cancel := both(ctx, c.life)
	defer cancel()
	var err error
	b.proof, err = c.prove(ctx, nil)
	b.node = c.nodes[c.current.Load()]
	p.update(func() {
		p.isSigningIn = false
		// Another request may have been refused with this token meanwhile. Its messages must get a new one.
		if err != nil || c.tokens.isCurrent(tokenKey, b.proof.token) {
			p.fill(ctx, b, err == nil)
		}
	})

	var answer struct{ Results []publishAnswer }
	if err == nil && b.count > 0 {
		err = c.attempt(ctx, b.node, b.proof, request{path: "/v1/publish", body: rawJSON(b.body)}, func(res *response) error {
			if err := res.decode(&answer); err != nil {
				return err
			}
			if len(answer.Results) != b.count {
				return notANode(res.node)
			}
			c.reachedNode.Store(true)
			return nil
		})
	}

	p.update(func() {
		p.requests--
		if b.isRetry {
			p.retryRequests--
		}
		p.blocker = nil
		switch {
		case p.closed || b.count == 0:
		case err != nil:
			p.settleFailure(b, explain(err, b.node))
		default:
			p.settleAnswers(b, answer.Results)
		}
	})
}

// fill takes the ready topics in turn, and from each as many messages as fit.
func (p *publisher) fill(ctx context.Context, b *batch, hasToken bool) {
	ready, grantBytes := &p.fresh, 0
	if b.isRetry {
		ready = &p.failed
	}
	for t := firstReady(ready); t != nil; t = firstReady(ready) {
		if p.expireKey(t) {
			continue
		}
		grant := noCredential
		if hasToken {
			grant = p.client.grantsFor(ctx, []string{t.name}, b.proof.token.claims.writable)[t.name]
		}
		if !grant.isDone() || grant.err != nil {
			*ready = (*ready)[1:]
			p.awaitGrant(t, grant)
			continue
		}
		if grant.value != "" {
			if grantBytes += len(grant.value) + len(","); b.count > 0 && grantBytes > maxGrantHeader {
				break
			}
		}
		part := batchPart{topic: t}
		previousKey := ""
		for e := t.messages.Front(); e != nil && b.hasRoomFor(e.Value.(*outgoing), previousKey, p.batchBytes); e = e.Next() {
			m := e.Value.(*outgoing)
			if m.unstored && previousKey != "" {
				break // A node would pass it on at once, while the stored message still waits for the disk.
			}
			b.write(m, previousKey)
			m.inFlight, part.messages = true, append(part.messages, m)
			if !m.unstored {
				previousKey = m.key
			}
			if m.alone {
				break
			}
		}
		if len(part.messages) == 0 {
			break
		}
		*ready = (*ready)[1:]
		t.enter(topicSending)
		b.parts, b.proof.grants[t.name] = append(b.parts, part), grant
		if part.messages[0].alone {
			break
		}
	}
	b.body = append(b.body, ']')
}

func (b *batch) hasRoomFor(m *outgoing, previousKey string, maxBytes int) bool {
	size := len(b.body) + len(`,"ifStored":"",]`) + len(previousKey) + len(m.event)
	return b.count == 0 || !m.alone && b.count < maxBatchMessages && size <= maxBytes
}

func (b *batch) write(m *outgoing, previousKey string) {
	if b.count++; b.count == 1 {
		b.body = append(b.body, `[{`...)
	} else {
		b.body = append(b.body, `,{`...)
	}
	if previousKey != "" {
		key, _ := encode(previousKey) // A string always has an encoding.
		b.body = append(append(append(b.body, `"ifStored":`...), key...), ',')
	}
	b.body = append(b.body, m.event[1:]...)
}

// awaitGrant sets a topic aside. All topics of one call of the application's function return together.
func (p *publisher) awaitGrant(t *topicQueue, grant *credential) {
	t.enter(topicAwaitingGrant)
	if p.awaitingGrant[grant.done] == nil {
		p.client.spawn(func() {
			<-grant.done
			p.update(func() { p.receiveGrants(grant) })
		})
	}
	p.awaitingGrant[grant.done] = append(p.awaitingGrant[grant.done], t)
}

func (p *publisher) receiveGrants(grant *credential) {
	var failures []topicFailure
	for _, t := range p.awaitingGrant[grant.done] {
		switch {
		case t.state != topicAwaitingGrant:
		case grant.err == nil:
			p.resume(t)
		case errors.Is(grant.err, ErrUnavailable):
			failures = append(failures, topicFailure{t, explain(grant.err, "")})
		default:
			for _, m := range t.all() {
				p.fail(m, explain(grant.err, ""))
			}
		}
	}
	delete(p.awaitingGrant, grant.done)
	p.backOff(failures)
}

// A topicFailure is an attempt that can succeed later.
type topicFailure struct {
	topic *topicQueue
	cause *Error
}

// settleFailure handles a request that has failed as a whole.
func (p *publisher) settleFailure(b *batch, failure *Error) {
	c := p.client
	if failure.Kind == ErrAddress {
		p.wrongNodes[b.node] = true
	}
	// Once a node has answered, a wrong address is more likely a proxy that has no node at the moment.
	isTemporary := failure.Kind == ErrUnavailable ||
		failure.Kind == ErrAddress && (c.reachedNode.Load() || len(p.wrongNodes) < len(c.nodes))
	isTooLarge := failure.Status == http.StatusRequestEntityTooLarge && b.count > 1
	if isTooLarge {
		p.batchBytes = min(p.batchBytes, len(b.body)/2)
	}
	hasBadMessage := failure.Status == http.StatusBadRequest && failure.Kind == ErrInvalidRequest && b.count > 1
	hasBadGrant := failure.Kind == ErrForbidden && len(b.parts) > 1 && len(b.proof.grantValues()) > 0
	if hasBadGrant {
		c.renew(b.proof)
	}

	failures := p.settle(b, func(m *outgoing, _ int) verdict {
		switch {
		case isTemporary:
			return verdict{retryLater, failure, Receipt{}}
		case isTooLarge:
			return verdict{action: sendAgain}
		case hasBadMessage, hasBadGrant && (m.renewed || m.unstored):
			m.alone = true
			return verdict{action: sendAgain}
		case failure.Status == http.StatusRequestEntityTooLarge:
			m.uncertain = false // A message that is too large alone was too large in each earlier attempt.
		}
		return p.judgeRefusal(b, m, failure)
	})
	if isTemporary {
		// A topic that has not had its turn would fail for the same reason.
		for _, t := range p.topics {
			if t.state == topicReady {
				p.expire(t, failure, b.parts[0].topic.failures+1)
			}
		}
	}
	p.backOff(failures)
}

func (p *publisher) settleAnswers(b *batch, answers []publishAnswer) {
	p.backOff(p.settle(b, func(m *outgoing, index int) verdict {
		answer := answers[index]
		if answer.Error == nil {
			return verdict{succeed, nil, Receipt{Position: answer.Position, Cursor: answer.Cursor, Duplicate: answer.Duplicate}}
		}
		failure := answer.Error.asError(answer.Error.Status, b.node)
		switch {
		case failure.Status == http.StatusFailedDependency: // The message before this one was not stored.
			return verdict{sendAgain, failure, Receipt{}}
		case failure.Kind == ErrUnavailable:
			return verdict{retryLater, failure, Receipt{}}
		case failure.Status == http.StatusConflict:
			failure.Kind = ErrTopicClosed
		}
		switch failure.Status {
		case http.StatusBadRequest, http.StatusConflict, http.StatusPreconditionFailed, http.StatusRequestEntityTooLarge:
			m.uncertain = false // An earlier attempt has got the same response, or this one would be a duplicate.
		}
		return p.judgeRefusal(b, m, failure)
	}))
}

// judgeRefusal gives a message one more attempt if new credentials may allow it.
func (p *publisher) judgeRefusal(b *batch, m *outgoing, failure *Error) verdict {
	used := proof{token: b.proof.token, grants: map[string]*credential{m.topic: b.proof.grants[m.topic]}}
	if failure.isAboutAccess() && !m.renewed && p.client.renew(used) && !m.unstored {
		m.renewed = true
		return verdict{sendAgain, failure, Receipt{}}
	}
	return verdict{refuse, failure, Receipt{}}
}

// A verdict says what the end of a request means for one message.
type verdict struct {
	action  action
	failure *Error
	receipt Receipt
}

type action int

const (
	succeed action = iota
	refuse
	sendAgain // without a delay of its own
	retryLater
)

// settle applies the verdict on each message of a request, and returns the topics that must back off.
func (p *publisher) settle(b *batch, judge func(m *outgoing, index int) verdict) (failures []topicFailure) {
	index, nodeFailed := 0, false
	for _, part := range b.parts {
		verdicts := make([]verdict, len(part.messages))
		for i, m := range part.messages {
			v := judge(m, index)
			index++
			m.inFlight = false
			m.uncertain = m.uncertain || !m.unstored && v.failure != nil && v.failure.MaybeStored
			verdicts[i], nodeFailed = v, nodeFailed || v.action == retryLater
		}
		if cause := p.settleTopic(part, verdicts); cause != nil {
			failures = append(failures, topicFailure{part.topic, cause})
		}
	}
	if nodeFailed {
		p.client.failOver(b.node)
	}
	return failures
}

// settleTopic returns why the topic must back off, or nil if it has moved on.
func (p *publisher) settleTopic(part batchPart, verdicts []verdict) (cause *Error) {
	t, lastStored, pause := part.topic, -1, time.Duration(0)
	// The successes come first, because a failure can end the rest of the topic.
	for i, m := range part.messages {
		if verdicts[i].action == succeed {
			if t.failures = 0; !m.unstored && !verdicts[i].receipt.Duplicate {
				lastStored = i
			}
			p.finish(m, verdicts[i].receipt, nil)
		}
	}
	for i, m := range part.messages {
		switch v := verdicts[i]; {
		case m.element == nil:
		case v.action == refuse:
			p.fail(m, v.failure)
		case i < lastStored && !m.unstored && !m.uncertain: // Another attempt would put it after a later message.
			p.fail(m, v.failure)
		case m.unstored:
			if v.action == retryLater {
				pause = max(pause, unstoredPause, v.failure.RetryAfter-time.Second) // A node rounds up to seconds.
			}
			p.drop(m)
		case v.action == retryLater:
			if m.renewed = false; cause == nil {
				cause = v.failure
			}
		}
	}
	switch {
	case cause != nil:
	case pause > 0 && !slices.ContainsFunc(t.all(), func(m *outgoing) bool { return !m.unstored }):
		t.failures = max(t.failures, 1)
		p.hold([]*topicQueue{t}, topicPaused, pause)
	default:
		p.resume(t)
	}
	return cause
}

// backOff draws one delay for topics that have failed together.
func (p *publisher) backOff(failures []topicFailure) {
	var (
		topics   []*topicQueue
		cause    *Error
		attempts int
		longest  = longestRetry
	)
	for _, f := range failures {
		t := f.topic
		t.failures, t.lastFailure = t.failures+1, f.cause
		t.enter(topicBackingOff)
		p.expire(t, f.cause, t.failures)
		if t.messages.Len() == 0 {
			p.resume(t)
			continue
		}
		topics, attempts = append(topics, t), max(attempts, t.failures)
		longest = min(longest, max(p.timeLeft(t.front()), 0))
		if cause == nil || f.cause.RetryAfter < cause.RetryAfter {
			cause = f.cause
		}
	}
	if len(topics) > 0 {
		delay := min(p.client.backoff(attempts, cause.RetryAfter), longest)
		p.reports = append(p.reports, func() { p.client.reportRetry(context.Background(), delay, cause) })
		p.hold(topics, topicBackingOff, delay)
	}
}

// expire ends the messages that have no time for another attempt. Each gets at least one attempt on each node.
func (p *publisher) expire(t *topicQueue, cause *Error, attempts int) {
	for t.messages.Len() > 0 {
		m, failure := t.front(), *cause
		switch left := p.timeLeft(m); {
		case m.unstored && t.messages.Len() > 1:
			p.drop(m) // It must not keep those behind it from their end.
		case m.unstored:
			return
		case failure.limited && failure.RetryAfter > left:
			failure.Kind = ErrLimit
			p.fail(m, &failure)
		case left <= 0 && attempts >= len(p.client.nodes):
			p.fail(m, p.client.giveUp(&failure))
		default:
			return
		}
	}
}

func (p *publisher) timeLeft(m *outgoing) time.Duration {
	return p.client.retryFor - time.Since(m.began)
}

// expireKey ends a message whose idempotency key the cluster may have forgotten, and reports whether there was one.
// It reads the wall clock, which also counts the time for which this machine was suspended.
func (p *publisher) expireKey(t *topicQueue) bool {
	m := t.front()
	if !m.uncertain || time.Since(m.began.Round(0)) <= longestRetry+requestTimeout {
		return false
	}
	p.fail(m, errorf(ErrUnavailable, "Gave up after %v, because a later retry could store the message twice.", longestRetry))
	return true
}
