package tidings

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	mathrand "math/rand/v2"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"sync"
	"time"
)

const (
	mostConcurrency   = 256
	mostAttempts      = 1000
	longestJobWait    = 12 * time.Hour  // a node's limit for AckWait, and for the delay of a retry
	longestRetryDelay = 5 * time.Minute // unless RetryDelay itself is longer
	leavingTime       = 5 * time.Second
)

// errTokenExpired ends a stream, but is no failure: the next stream has a new token.
var errTokenExpired = errors.New("the token has expired")

// A Job is one delivery of a message to a worker.
type Job struct {
	*Message
	// Attempt is 1 for the first delivery. A failover of the cluster can reset it.
	Attempt int
}

// A Handler does one job. If it returns nil, the job is done. If it returns an error or panics, the job is retried
// later, unless the error comes from [DeadLetter]. A job can run more than once, so make the work idempotent.
type Handler func(ctx context.Context, job Job) error

// DeadLetter wraps the error of a job that no retry can mend. If a [Handler] returns it, the job goes to the dead-letter
// queue at once.
func DeadLetter(reason error) error { return deadLetter{cmp.Or(reason, errors.New("no reason given"))} }

type deadLetter struct{ error }

func (d deadLetter) Unwrap() error { return d.error }

// WorkOptions are the options of [Client.Work].
type WorkOptions struct {
	// Concurrency is the number of jobs that run at the same time: 1 by default, and at most 256.
	Concurrency int
	// Start is where a new group begins: [Earliest] by default, or else [Latest] or [Since].
	Start Start
	// AckWait is the time after which the jobs of a crashed worker go to another one, in whole seconds. It is 30 s by
	// default. A job may take longer, because its worker extends this time.
	AckWait time.Duration
	// Attempts is the number of deliveries after which a job goes to the dead-letter queue: 10 by default, and at most
	// 1,000. With -1, there is no limit.
	Attempts int
	// RetryDelay is the time before the second attempt, 1 s by default. It doubles with each attempt, up to 5 minutes.
	RetryDelay time.Duration
}

// Work joins a consumer group, and calls the handler for each of its jobs. Workers with the same user, group and filter
// share the messages. Failed jobs and gaps are logged. The options may be nil.
//
// When ctx ends, Work gives back the jobs that have not started, waits for the running ones, and returns nil. The
// context of a handler has the values of ctx, but ends only when the client is closed. Work also stops in this way after
// an error that no retry can mend, and returns that error.
func (c *Client) Work(ctx context.Context, group, filter string, handler Handler, options *WorkOptions) error {
	o := orZero(options)
	o.Concurrency, o.Attempts = cmp.Or(o.Concurrency, 1), cmp.Or(o.Attempts, 10)
	o.AckWait, o.RetryDelay = cmp.Or(o.AckWait, 30*time.Second), cmp.Or(o.RetryDelay, time.Second)
	o.Start = cmp.Or(o.Start, Earliest())
	if err := o.check(); err != nil {
		return err
	}

	w := &worker{WorkOptions: o, client: c, group: group, filter: filter, handler: handler, held: map[string]*heldJob{}}
	var stop, release context.CancelFunc
	w.life, release = both(context.WithoutCancel(ctx), c.life)
	defer release()
	w.accepting, stop = both(ctx, c.life)

	err := w.run()
	stop()
	w.releaseWaiting()
	w.tasks.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return cmp.Or(context.Cause(c.life), err)
}

func (o WorkOptions) check() error {
	switch {
	case o.Concurrency < 1 || o.Concurrency > mostConcurrency:
		return errorf(ErrInvalidRequest, "Concurrency must be between 1 and %d.", mostConcurrency)
	case o.Attempts < -1 || o.Attempts > mostAttempts:
		return errorf(ErrInvalidRequest, "Attempts must be between 1 and %d, or -1 for no limit.", mostAttempts)
	case o.AckWait < time.Second || o.AckWait > longestJobWait || o.AckWait%time.Second != 0:
		return errorf(ErrInvalidRequest, "AckWait must be whole seconds, between 1s and %v.", longestJobWait)
	case o.RetryDelay < 0 || o.RetryDelay > longestJobWait:
		return errorf(ErrInvalidRequest, "RetryDelay must be between 0 and %v.", longestJobWait)
	case o.Start.since == "":
		return errorf(ErrInvalidRequest, "The Start of a consumer group must be Earliest, Latest or Since.")
	}
	return nil
}

type worker struct {
	WorkOptions
	client        *Client
	group, filter string
	handler       Handler

	accepting context.Context // ends when the worker starts no more jobs
	life      context.Context // ends only with the client
	tasks     sync.WaitGroup

	mu      sync.Mutex
	held    map[string]*heldJob // by position: the jobs that wait or run
	waiting []*heldJob
	running int
}

type heldJob struct {
	Job
	lost          bool // The node has said that this attempt is over.
	stopExtending context.CancelFunc
}

// run reads one stream after another, until the worker stops.
func (w *worker) run() error {
	// A worker that stops keeps its stream a little longer, to learn which jobs the node has sent already.
	connected, disconnect := context.WithCancel(w.life)
	defer disconnect()
	w.spawn(func() {
		<-w.accepting.Done()
		sleep(connected, leavingTime)
		disconnect()
	})

	failures := 0
	for hasJoined := false; w.accepting.Err() == nil; hasJoined = true {
		s, id, err := w.join(connected, hasJoined)
		if err != nil {
			return err
		}
		err = w.receive(connected, s, id)
		// The node keeps the jobs of a stream that has ended for only two seconds.
		w.client.failOver(s.node)
		w.extendAll()
		if time.Since(s.began) > longestBackoff {
			failures = 0
		}
		if failures++; w.accepting.Err() == nil && err != errTokenExpired {
			w.client.recoverFrom(w.accepting, s, err, failures)
		}
	}
	return nil
}

func (w *worker) join(ctx context.Context, forever bool) (s *stream, id string, err error) {
	parameters := url.Values{
		"group": {w.group}, "topic": {w.filter}, "since": {w.Start.since}, "format": {"json"},
		"limit":    {strconv.Itoa(w.Concurrency)},
		"ackWait":  {strconv.Itoa(int(w.AckWait.Seconds()))},
		"attempts": {strconv.Itoa(max(w.Attempts, 0))},
	}
	req := request{path: "/v1/events?" + encodeQuery(parameters), accept: eventStream, silence: streamTimeout, forever: forever}
	req.suffix = func() string {
		id = rand.Text()
		return "&worker=" + id
	}
	err = w.client.do(ctx, req, func(res *response) (err error) {
		if s, err = newStream(res); err != nil {
			res.close()
		}
		return err
	})
	return s, id, err
}

// receive returns why the stream has ended. It never waits for a handler.
func (w *worker) receive(ctx context.Context, s *stream, id string) error {
	defer s.close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.spawn(func() {
		select {
		case <-w.accepting.Done():
			// The node then ends the stream.
			if err := w.post(ctx, "leave", map[string]any{"worker": id}, 0); err != nil && ctx.Err() == nil {
				w.warn("tidings: cannot leave the group", "error", err)
				cancel()
			}
		case <-ctx.Done():
		}
		<-ctx.Done()
		s.cancel(ctx.Err())
	})

	tokenExpires := false
	for {
		e, err := s.next()
		if err == io.EOF && tokenExpires {
			return errTokenExpired
		} else if err != nil {
			return err
		}
		tokenExpires = tokenExpires || e.name == "tidings.auth-expires"
		if e.name == "tidings.gap" {
			gap := new(GapError)
			if err := json.Unmarshal(e.data, gap); err != nil {
				return malformed(e, err)
			}
			w.warn("tidings: jobs may be missing", "error", gap)
		} else if message, attempt, err := e.message(); err != nil {
			return err
		} else if attempt > 0 {
			w.hold(Job{message, attempt})
		}
	}
}

func (w *worker) hold(job Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if held := w.held[job.Position]; held != nil {
		held.Attempt, held.lost = job.Attempt, false // It must not run twice at the same time.
		return
	}
	ctx, cancel := context.WithCancel(w.life)
	held := &heldJob{Job: job, stopExtending: cancel}
	w.held[job.Position], w.waiting = held, append(w.waiting, held)
	w.spawn(func() {
		turns := time.NewTicker(w.AckWait / 3)
		defer turns.Stop()
		for {
			select {
			case <-turns.C:
				w.extend(ctx, held)
			case <-ctx.Done():
				return
			}
		}
	})
	w.startJobs()
}

// startJobs needs w.mu.
func (w *worker) startJobs() {
	for len(w.waiting) > 0 && w.running < w.Concurrency && w.accepting.Err() == nil {
		held := w.waiting[0]
		w.waiting = w.waiting[1:]
		if held.lost {
			w.forget(held)
			continue
		}
		w.running++
		message := *held.Message // The handler may change its copy.
		job := Job{&message, held.Attempt}
		w.spawn(func() { w.finish(held, w.handle(job)) })
	}
}

// forget needs w.mu.
func (w *worker) forget(held *heldJob) {
	held.stopExtending()
	delete(w.held, held.Position)
}

func (w *worker) handle(job Job) (err error) {
	if job.Type == "tidings.closed" || job.Type == "tidings.cleared" {
		return nil
	}
	defer func() {
		if reason := recover(); reason != nil {
			err = fmt.Errorf("panic: %v\n%s", reason, debug.Stack())
		}
	}()
	return w.handler(w.life, job)
}

// finish frees the job's slot first, because its retry can arrive before the node's answer.
func (w *worker) finish(held *heldJob, failure error) {
	w.mu.Lock()
	job := held.Job
	w.forget(held)
	w.running--
	w.startJobs()
	w.mu.Unlock()

	if failure == nil {
		w.report(job, "ack", map[string]any{"positions": []string{job.Position}})
		return
	}
	w.warn("tidings: job has failed", "topic", job.Topic, "position", job.Position, "attempt", job.Attempt, "error", failure)
	body := job.reference()
	body["reason"] = fmt.Sprintf("%.1000s", failure.Error())
	if errors.As(failure, &deadLetter{}) {
		body["topic"] = job.Topic
		w.report(job, "fail", body)
	} else {
		body["delay"] = w.retryDelay(job.Attempt)
		w.report(job, "retry", body)
	}
}

// retryDelay returns seconds.
func (w *worker) retryDelay(attempt int) float64 {
	delay := min(math.Ldexp(w.RetryDelay.Seconds(), attempt-1), max(w.RetryDelay, longestRetryDelay).Seconds())
	return min(math.Ceil(delay*(1000+250*mathrand.Float64()))/1000, longestJobWait.Seconds())
}

func (w *worker) releaseWaiting() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, held := range w.waiting {
		w.forget(held)
		if job := held.Job; !held.lost {
			w.spawn(func() { w.report(job, "release", job.reference()) })
		}
	}
	w.waiting = nil
}

// extendAll returns when the node has answered, or after a third of AckWait.
func (w *worker) extendAll() {
	ctx, cancel := context.WithTimeout(w.life, w.AckWait/3)
	defer cancel()
	var extensions sync.WaitGroup
	w.mu.Lock()
	for _, held := range w.held {
		extensions.Add(1)
		go func() {
			defer extensions.Done()
			w.extend(ctx, held)
		}()
	}
	w.mu.Unlock()
	extensions.Wait()
}

func (w *worker) extend(ctx context.Context, held *heldJob) {
	w.mu.Lock()
	job, lost := held.Job, held.lost
	w.mu.Unlock()
	if lost {
		return
	}
	// There must be time to try another node, and no backoff may delay the next turn for long.
	ctx, cancel := context.WithTimeout(ctx, w.AckWait/2)
	defer cancel()
	body := job.reference()
	body["ackWait"] = w.AckWait.Seconds()
	err := w.post(ctx, "extend", body, min(w.AckWait/3, requestTimeout))
	if isOver(err) {
		w.mu.Lock()
		held.lost = held.lost || held.Attempt == job.Attempt
		w.mu.Unlock()
	} else if err != nil && ctx.Err() != context.Canceled {
		w.warn("tidings: cannot extend a job, so it may run twice", "position", job.Position, "error", err)
	}
}

func (w *worker) report(job Job, outcome string, body map[string]any) {
	if err := w.post(w.life, outcome, body, 0); err != nil && !isOver(err) {
		w.warn("tidings: cannot report on a job, so it will be delivered again", "position", job.Position, "error", err)
	}
}

func (w *worker) post(ctx context.Context, operation string, body map[string]any, silence time.Duration) error {
	path := "/v1/groups/" + url.PathEscape(w.group) + "/" + operation + "?" + encodeQuery(url.Values{"topic": {w.filter}})
	return w.client.call(ctx, request{path: path, body: body, silence: silence}, &struct{}{})
}

func (w *worker) spawn(task func()) {
	w.tasks.Add(1)
	go func() {
		defer w.tasks.Done()
		task()
	}()
}

func (w *worker) warn(message string, attributes ...any) {
	w.client.log.With("group", w.group).WarnContext(w.life, message, attributes...)
}

func (j Job) reference() map[string]any {
	return map[string]any{"position": j.Position, "attempt": j.Attempt}
}

// isOver reports whether a node has said that the job is finished, or is in a later attempt.
func isOver(err error) bool {
	var failure *Error
	return errors.As(err, &failure) &&
		(failure.Kind == ErrConflict || failure.Kind == ErrInvalidRequest && failure.Status == http.StatusNotFound)
}
