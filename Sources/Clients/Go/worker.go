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
	mostPositions     = 1024 // in one acknowledgement
	// ackPatience is how long acknowledgements wait for the answer to earlier ones, whose node may hang.
	ackPatience = 250 * time.Millisecond
	// cancelWithin is the time after which a handler whose context has ended counts as stuck.
	cancelWithin = time.Second
	// reconnectWithin applies while the worker has jobs. The group may keep them for only two seconds.
	reconnectWithin = 250 * time.Millisecond
)

// errTokenExpired ends a stream, but is no failure: the next stream has a new token.
var errTokenExpired = errors.New("the token has expired")

// A Job is one delivery of a message to a worker.
type Job struct {
	*Message
	// Attempt is 1 for the first delivery.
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
	// TimeLimit is the time after which an attempt has failed, and the context of its handler ends. By default, there is
	// none. A handler that goes on uses one of the Concurrency places until it returns.
	TimeLimit time.Duration
}

// Work joins a consumer group, and calls the handler for each of its jobs. Workers with the same user, group and filter
// share the messages. Failed jobs and gaps are logged. The options may be nil.
//
// When ctx ends, Work gives back the jobs that have not started, waits for the running ones, and returns nil. The
// context of a handler has the values of ctx, but ends only with the TimeLimit or the client. Work also stops in this way after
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
	w.placesChanged = make(chan struct{}, 1)
	var stop, release context.CancelFunc
	w.life, release = both(context.WithoutCancel(ctx), c.life)
	defer release()
	w.accepting, stop = both(ctx, c.life)

	go w.keepJobs()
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
	case o.TimeLimit < 0:
		return errorf(ErrInvalidRequest, "TimeLimit must not be negative.")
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

	placesChanged chan struct{}

	mu              sync.Mutex
	held            map[string]*heldJob // by position: the jobs that wait or run
	waiting         []*heldJob
	running         int
	stuck           int      // handlers that still run after their time limit
	finished        []string // the positions that wait to be acknowledged
	isAcknowledging bool
	streamID        string // empty between two streams
	streamLimit     int
}

type heldJob struct {
	Job
	releases int  // How often workers have released this attempt. A release names it, so that it is safe to repeat.
	lost     bool // The node has said that this attempt is over.
}

// A jobName names one attempt in a request, or in a node's list of the jobs that the worker has lost.
type jobName struct {
	Position string `json:"position"`
	Attempt  int    `json:"attempt"`
}

func (w *worker) places() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.Concurrency - w.stuck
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
		limit := w.places()
		if limit == 0 {
			select {
			case <-w.placesChanged:
			case <-w.accepting.Done():
			}
			continue
		}
		s, id, err := w.join(connected, limit, hasJoined)
		if err != nil {
			return err
		}
		w.setStream(id, limit)
		w.spawn(w.adjustLimit)
		err = w.receive(connected, s, id)
		w.setStream("", 0)
		if limit == w.places() {
			w.client.failOver(s.node)
		}
		w.releaseWaiting()
		go w.extendAll() // This keeps the jobs if joining takes long.
		if time.Since(s.began) > longestBackoff {
			failures = 0
		}
		failures++
		if len(w.ownJobs()) > 0 {
			sleep(w.accepting, mathrand.N(reconnectWithin))
		} else if w.accepting.Err() == nil && err != errTokenExpired && limit == w.places() {
			w.client.recoverFrom(w.accepting, s, err, failures)
		}
	}
	return nil
}

func (w *worker) setStream(id string, limit int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.streamID, w.streamLimit = id, limit
}

// adjustLimit ends a stream whose limit is no longer the number of places. The next stream takes over the jobs.
func (w *worker) adjustLimit() {
	w.mu.Lock()
	id, isRight := w.streamID, w.streamLimit == w.Concurrency-w.stuck
	w.mu.Unlock()
	if id != "" && !isRight {
		w.report("leave", map[string]any{"worker": id})
	}
}

func (w *worker) join(ctx context.Context, limit int, forever bool) (s *stream, id string, err error) {
	parameters := url.Values{
		"group": {w.group}, "topic": {w.filter}, "since": {w.Start.since}, "format": {"json"},
		"limit":    {strconv.Itoa(limit)},
		"ackWait":  {strconv.Itoa(int(w.AckWait.Seconds()))},
		"attempts": {strconv.Itoa(max(w.Attempts, 0))},
	}
	holding := []string{}
	for _, job := range w.ownJobs() {
		holding = append(holding, fmt.Sprintf("%s:%d:%s", job.Position, job.Attempt, job.Topic))
	}
	req := request{path: "/v1/events?" + encodeQuery(parameters), accept: eventStream, silence: streamTimeout, forever: forever}
	req.body = map[string]any{"holding": holding}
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
			if err := w.post(ctx, "leave", map[string]any{"worker": id}, 0, &struct{}{}); err != nil && ctx.Err() == nil {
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
		} else if e.name == "tidings.lost" {
			var notice struct{ Jobs []jobName }
			if err := json.Unmarshal(e.data, &notice); err != nil {
				return malformed(e, err)
			}
			w.lose(notice.Jobs)
		} else if message, job, err := e.message(); err != nil {
			return err
		} else if job.Attempt > 0 {
			w.hold(Job{message, job.Attempt}, job.Releases)
		}
	}
}

func (w *worker) hold(job Job, releases int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if held := w.held[job.Position]; held != nil {
		held.Attempt, held.releases, held.lost = job.Attempt, releases, false // It must not run twice at the same time.
		return
	}
	held := &heldJob{Job: job, releases: releases}
	w.held[job.Position], w.waiting = held, append(w.waiting, held)
	w.startJobs()
}

// startJobs needs w.mu.
func (w *worker) startJobs() {
	for len(w.waiting) > 0 && w.running+w.stuck < w.Concurrency && w.accepting.Err() == nil {
		held := w.waiting[0]
		w.waiting = w.waiting[1:]
		if held.lost {
			delete(w.held, held.Position)
			continue
		}
		w.running++
		message := *held.Message // The handler may change its copy.
		job := Job{&message, held.Attempt}
		w.spawn(func() { w.finish(held, w.handleInTime(job)) })
	}
}

// handleInTime returns after the time limit at the latest. A handler that is still running then keeps its place.
func (w *worker) handleInTime(job Job) error {
	if w.TimeLimit == 0 {
		return w.handle(w.life, job)
	}
	tooLate := fmt.Errorf("the job has exceeded its time limit of %v: %w", w.TimeLimit, context.DeadlineExceeded)
	ctx, cancel := context.WithTimeoutCause(w.life, w.TimeLimit, tooLate)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- w.handle(ctx, job) }()
	select {
	case err := <-ended:
		if context.Cause(ctx) != tooLate {
			return err
		}
	case <-time.After(w.TimeLimit + cancelWithin):
		w.warn("tidings: a handler still runs after its time limit, and keeps its place", "position", job.Position)
		// The group must know that the place is gone before it hears that the job has failed.
		w.countStuck(1)
		go func() {
			<-ended
			w.countStuck(-1)
		}()
	}
	return tooLate
}

func (w *worker) countStuck(change int) {
	w.mu.Lock()
	w.stuck += change
	w.startJobs()
	w.mu.Unlock()
	select {
	case w.placesChanged <- struct{}{}:
	default:
	}
	w.adjustLimit()
}

func (w *worker) handle(ctx context.Context, job Job) (err error) {
	if job.Type == "tidings.closed" || job.Type == "tidings.cleared" {
		return nil
	}
	defer func() {
		if reason := recover(); reason != nil {
			err = fmt.Errorf("panic: %v\n%s", reason, debug.Stack())
		}
	}()
	return w.handler(ctx, job)
}

// finish frees the job's slot first, because its retry can arrive before the node's answer.
func (w *worker) finish(held *heldJob, failure error) {
	w.mu.Lock()
	job := held.Job
	delete(w.held, job.Position)
	w.running--
	w.startJobs()
	w.mu.Unlock()

	if failure == nil {
		w.acknowledge(job)
		return
	}
	w.warn("tidings: job has failed", "topic", job.Topic, "position", job.Position, "attempt", job.Attempt, "error", failure)
	body := job.reference()
	body["reason"] = fmt.Sprintf("%.1000s", failure.Error())
	if errors.As(failure, &deadLetter{}) {
		body["topic"] = job.Topic
		w.report("fail", body)
	} else {
		body["delay"] = w.retryDelay(job.Attempt)
		w.report("retry", body)
	}
}

// retryDelay returns seconds.
func (w *worker) retryDelay(attempt int) float64 {
	delay := min(math.Ldexp(w.RetryDelay.Seconds(), attempt-1), max(w.RetryDelay, longestRetryDelay).Seconds())
	return min(math.Ceil(delay*(1000+250*mathrand.Float64()))/1000, longestJobWait.Seconds())
}

// releaseWaiting is for when the stream has ended. Before that, the jobs would come back on it.
func (w *worker) releaseWaiting() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, held := range w.waiting {
		delete(w.held, held.Position)
		if !held.lost {
			body := held.reference()
			body["releases"] = held.releases
			w.spawn(func() { w.report("release", body) })
		}
	}
	w.waiting = nil
}

func (w *worker) ownJobs() (jobs []Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, held := range w.held {
		if !held.lost && len(jobs) < mostConcurrency {
			jobs = append(jobs, held.Job)
		}
	}
	return jobs
}

func (w *worker) lose(jobs []jobName) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, job := range jobs {
		if held := w.held[job.Position]; held != nil && held.Attempt == job.Attempt {
			held.lost = true
		}
	}
}

// keepJobs extends the jobs until Work returns. No extension waits for an earlier one, whose node may hang.
func (w *worker) keepJobs() {
	turns := time.NewTicker(w.AckWait / 3)
	defer turns.Stop()
	for {
		select {
		case <-turns.C:
			go w.extendAll()
		case <-w.life.Done():
			return
		}
	}
}

func (w *worker) extendAll() {
	var jobs []jobName
	for _, job := range w.ownJobs() {
		jobs = append(jobs, jobName{job.Position, job.Attempt})
	}
	if jobs == nil {
		return
	}
	// There must be time to try another node.
	ctx, cancel := context.WithTimeout(w.life, w.AckWait)
	defer cancel()
	var answer struct{ Lost []jobName }
	body := map[string]any{"jobs": jobs, "ackWait": w.AckWait.Seconds()}
	if err := w.post(ctx, "extend", body, min(w.AckWait/3, requestTimeout), &answer); err == nil {
		w.lose(answer.Lost)
	} else if !isOver(err) && w.life.Err() == nil {
		w.warn("tidings: cannot extend the jobs, so they may run twice", "error", err)
	}
}

// acknowledge sends a request at once, unless one is on its way. Jobs that finish before its answer share the next one.
func (w *worker) acknowledge(job Job) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished = append(w.finished, job.Position)
	if w.isAcknowledging {
		return
	}
	w.isAcknowledging = true
	w.spawn(func() {
		for positions := w.takeFinished(); len(positions) > 0; positions = w.takeFinished() {
			body, answered := map[string]any{"positions": positions}, make(chan struct{})
			w.spawn(func() {
				defer close(answered)
				w.report("ack", body)
			})
			select {
			case <-answered:
			case <-time.After(ackPatience):
			}
		}
	})
}

func (w *worker) takeFinished() (positions []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	count := min(len(w.finished), mostPositions)
	positions, w.finished, w.isAcknowledging = w.finished[:count:count], w.finished[count:], count > 0
	return positions
}

func (w *worker) report(operation string, body map[string]any) {
	if err := w.post(w.life, operation, body, 0, &struct{}{}); err != nil && !isOver(err) {
		w.warn("tidings: a request has failed, so jobs may run again", "request", operation, "error", err)
	}
}

func (w *worker) post(ctx context.Context, operation string, body map[string]any, silence time.Duration, answer any) error {
	path := "/v1/groups/" + url.PathEscape(w.group) + "/" + operation + "?" + encodeQuery(url.Values{"topic": {w.filter}})
	return w.client.call(ctx, request{path: path, body: body, silence: silence}, answer)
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
