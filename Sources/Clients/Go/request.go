package tidings

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	firstBackoff   = 250 * time.Millisecond
	longestBackoff = 10 * time.Second
	longestRetry   = 9 * time.Minute  // A node forgets an idempotency key after ten minutes.
	requestTimeout = 10 * time.Second // A node answers within 8 s, even if it has lost its brokers.
	streamTimeout  = 45 * time.Second // A stream has a heartbeat every 25 s.
	slowestUpload  = 16 << 10         // in bytes per second; a large body extends the timeout
	largestProblem = 1 << 20
	retriesAtLimit = 2 // A node may still count the stream that a subscription has just closed.
)

var errSilent = errors.New("the connection has gone silent")

// A request is always safe to repeat.
type request struct {
	method  string        // by default POST with a body, and GET without one
	path    string        // with the query
	topics  []string      // whose grants for reading it needs
	suffix  func() string // returns an end of the query that differs in each attempt
	body    any           // sent as JSON
	accept  string        // JSON by default
	silence time.Duration // after which the node counts as failed; requestTimeout by default
	forever bool          // retry beyond RetryFor
	grows   bool          // adds filters to a subscription, which is interrupted until the request ends

	acceptsNotFound bool                                 // A node's status 404 is a result, and not an error.
	prove           func(context.Context) (proof, error) // replaces the wait for the grants of all topics
	onFailure       func(*Error)                         // is called before each backoff
}

// do sends a request until it succeeds, or until it is clear that it cannot. It passes a successful response to read,
// which must close it. An error of read is handled like one of the request.
func (c *Client) do(ctx context.Context, r request, read func(*response) error) error {
	ctx, cancel := both(ctx, c.life)
	defer cancel()

	var (
		began      = time.Now()
		failures   int
		atLimit    int
		wrongNodes = map[string]bool{}
		renewed    bool
		last       *Error
	)
	if r.prove == nil {
		r.prove = func(ctx context.Context) (proof, error) { return c.prove(ctx, r.topics) }
	}
	for ctx.Err() == nil {
		node := c.nodes[c.current.Load()]
		proof, err := r.prove(ctx)
		if err == nil {
			err = c.attempt(ctx, node, proof, r, read)
		}
		if err == nil {
			c.reachedNode.Store(true)
			return nil
		}
		failure := explain(err, node)
		failure.MaybeStored = false // No message is published here.
		if ctx.Err() != nil {
			if failures == 0 {
				last = failure
			}
			break
		}
		last = failure
		left := c.retryFor - time.Since(began)

		if len(failure.refusals) > 0 {
			return failure // Each filter has its own reason.
		}
		switch failure.Kind {
		case ErrAuthentication, ErrForbidden:
			if renewed || !c.renew(proof) {
				return failure
			}
			renewed = true // A new token may allow more.
			continue
		case ErrAddress:
			// Once a node has answered, this is more likely a proxy that has no node at the moment.
			wrongNodes[node] = true
			if len(wrongNodes) == len(c.nodes) && !c.reachedNode.Load() {
				return failure
			}
		case ErrUnavailable:
			if r.grows && failure.Status == http.StatusTooManyRequests {
				atLimit++
			}
			if atLimit > retriesAtLimit || failure.limited && !r.forever && failure.RetryAfter > left {
				failure.Kind = ErrLimit
				return failure
			}
		default:
			return failure
		}

		renewed = false
		failures++
		c.failOver(node)
		delay := c.backoff(failures, failure.RetryAfter)
		if !r.forever {
			if left <= 0 && failures >= len(c.nodes) {
				return c.giveUp(failure)
			}
			delay = min(delay, max(left, 0))
		}
		if r.onFailure != nil {
			r.onFailure(failure)
		}
		c.pause(ctx, delay, failure)
	}
	return interrupted(ctx, last)
}

// call is do for a response with JSON, which it decodes into answer.
func (c *Client) call(ctx context.Context, r request, answer any) error {
	return c.do(ctx, r, func(res *response) error { return res.decode(answer) })
}

func (c *Client) giveUp(failure *Error) *Error {
	failure.Kind = ErrUnavailable
	failure.Detail += " Gave up after " + c.retryFor.String() + ". Check the address and the cluster, and try again."
	return failure
}

// failOver moves on from a node that has failed, unless another request has done that already.
func (c *Client) failOver(node string) {
	index := int64(slices.Index(c.nodes, node))
	c.current.CompareAndSwap(index, (index+1)%int64(len(c.nodes)))
}

// backoff returns a random delay, so that clients that fail together do not retry together. Its limit doubles each
// time that all nodes have failed.
func (c *Client) backoff(failures int, retryAfter time.Duration) time.Duration {
	// Retry-After says nothing about the other nodes, so they are tried first.
	if retryAfter > 0 && failures%len(c.nodes) == 0 {
		return retryAfter + rand.N(retryAfter)
	}
	return rand.N(min(firstBackoff<<min((failures-1)/len(c.nodes), 16), longestBackoff))
}

// pause reports a failure, and waits until the next attempt is due.
func (c *Client) pause(ctx context.Context, delay time.Duration, failure error) {
	c.reportRetry(ctx, delay, failure)
	sleep(ctx, delay)
}

func (c *Client) reportRetry(ctx context.Context, delay time.Duration, failure error) {
	c.log.WarnContext(ctx, "tidings: retrying", "delay", delay.Round(time.Millisecond), "error", failure)
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func (c *Client) attempt(ctx context.Context, node string, p proof, r request, read func(*response) error) error {
	grants := p.grantValues()
	if q, isQuery := r.body.(query); isQuery {
		// A header has no room for many.
		for _, topic := range q.Topics {
			if grant := p.grants[topic]; grant != nil && grant.value != "" {
				q.Grants = append(q.Grants, grant.value)
			}
		}
		r.body, grants = q, nil
	}
	body, err := encode(r.body)
	if err != nil {
		return err
	}

	// A stream outlives the context of the call that opens it.
	exchange, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer context.AfterFunc(ctx, func() { cancel(ctx.Err()) })()

	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	if r.suffix != nil {
		r.path += r.suffix()
	}
	req, err := http.NewRequestWithContext(exchange, cmp.Or(r.method, method), node+r.path, bytes.NewReader(body))
	if err != nil {
		cancel(nil)
		return errorf(ErrInvalidRequest, "Cannot build the request: %w.", err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Accept", cmp.Or(r.accept, "application/json"))
	if p.token.value != "" {
		req.Header.Set("Authorization", "Bearer "+p.token.value)
	}
	if len(grants) > 0 {
		req.Header.Set("Tidings-Grant", strings.Join(grants, ","))
	}

	res := &response{node: node, silence: cmp.Or(r.silence, requestTimeout), ctx: exchange, cancel: cancel}
	res.watchdog = time.AfterFunc(res.silence+time.Duration(len(body)/slowestUpload)*time.Second, func() {
		cancel(errSilent)
		c.dropIdleConnections() // They are probably dead too.
	})
	res.Response, err = c.http.Do(req)
	res.watchdog.Stop()
	if err != nil {
		defer cancel(nil)
		return cmp.Or(context.Cause(exchange), err)
	}
	isAbsent := r.acceptsNotFound && res.StatusCode == http.StatusNotFound && res.hasType("application/problem+json")
	// Every node has all paths that this library uses. Only a consumer or a job can be gone.
	canBeGone := strings.HasPrefix(r.path, "/v1/consumers/") || strings.HasPrefix(r.path, "/v1/groups/")
	if res.StatusCode == http.StatusNotFound && !isAbsent && !canBeGone {
		res.close()
		return notANode(res.node)
	}
	if res.StatusCode >= http.StatusMultipleChoices && !isAbsent {
		return res.refusal()
	}
	return read(res)
}

// A response is read under a watchdog, which does not count the time between two reads.
type response struct {
	*http.Response
	node     string
	silence  time.Duration
	watchdog *time.Timer
	ctx      context.Context
	cancel   context.CancelCauseFunc
}

func (r *response) Read(p []byte) (int, error) {
	r.watchdog.Reset(r.silence)
	defer r.watchdog.Stop()
	n, err := r.Body.Read(p)
	if err != nil && err != io.EOF {
		err = cmp.Or(context.Cause(r.ctx), err)
	}
	return n, err
}

func (r *response) close() {
	r.Body.Close()
	r.cancel(nil)
}

func (r *response) hasType(mediaType string) bool {
	return strings.HasPrefix(r.Header.Get("Content-Type"), mediaType)
}

// decode reads and closes a response with JSON, or one without content.
func (r *response) decode(answer any) error {
	defer r.close()
	if r.StatusCode == http.StatusNoContent {
		return nil
	}
	if !r.hasType("application/json") {
		return notANode(r.node)
	}
	body, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if err := json.Unmarshal(body, answer); err != nil {
		return errorf(ErrUnavailable, "The answer of %s is malformed: %w. Check the proxies in front of the node.", r.node, err).maybeStored()
	}
	return nil
}

func (r *response) refusal() error {
	defer r.close()
	var p problem
	if r.hasType("application/problem+json") {
		if err := json.NewDecoder(io.LimitReader(r, largestProblem)).Decode(&p); err != nil {
			return err
		}
	}
	e := p.asError(r.StatusCode, r.node)
	if seconds, err := strconv.ParseUint(r.Header.Get("Retry-After"), 10, 32); err == nil && !e.limited {
		e.RetryAfter = time.Duration(min(seconds, 3600)) * time.Second
	}
	return e
}

// explain turns the error of an attempt into an Error that belongs to the caller.
func explain(err error, node string) *Error {
	if known := (*Error)(nil); errors.As(err, &known) {
		own := *known // Several requests can wait for the same token.
		return &own
	}
	if wrapper := (*url.Error)(nil); errors.As(err, &wrapper) {
		err = wrapper.Err
	}
	var (
		certificate *tls.CertificateVerificationError
		notTLS      tls.RecordHeaderError
		operation   *net.OpError
	)
	switch {
	case errors.As(err, &certificate), errors.As(err, &notTLS), errors.Is(err, http.ErrSchemeMismatch):
		return errorf(ErrAddress,
			"TLS with %s has failed: %w. Check the address, and that the system trusts the node's CA.", node, err)
	case errors.As(err, &operation) && operation.Op == "dial":
		return errorf(ErrUnavailable, "Cannot reach %s: %w.", node, err)
	default:
		return errorf(ErrUnavailable, "No answer from %s: %w.", node, err).maybeStored()
	}
}

func (e *Error) maybeStored() *Error {
	e.MaybeStored = true
	return e
}

// encodeQuery does not write a space as "+", which a node takes for a wildcard.
func encodeQuery(query url.Values) string {
	return strings.ReplaceAll(query.Encode(), "+", "%20")
}

// rawJSON is a body that is encoded already.
type rawJSON []byte

// encode is json.Marshal without the escapes for HTML, which would make a payload longer. It returns nil for nil.
func encode(value any) ([]byte, error) {
	if value == nil {
		return nil, nil
	}
	if raw, isEncoded := value.(rawJSON); isEncoded {
		return raw, nil
	}
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, errorf(ErrInvalidRequest, "Cannot encode the value as JSON: %w.", err)
	}
	return bytes.TrimSpace(buffer.Bytes()), nil
}
