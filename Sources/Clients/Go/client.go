// Package tidings is the client for the Tidings publish/subscribe server.
//
// A [Client] retries publishes without storing a message twice, fails over to another node, and renews its token. A
// [Subscription] delivers each stored message once and in order, however often its connection breaks, and a [State] is
// a map of current values that stays equal to the cluster's. [Client.Work] runs the jobs of a consumer group, and a
// [Signer] creates the tokens and grants of your users.
//
// Errors have a kind that [errors.Is] finds, such as [ErrForbidden], and details in [Error].
package tidings

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config describes a [Client]. Only Addresses is required.
type Config struct {
	// Addresses are nodes of one cluster, such as "http://127.0.0.1:8080". The client uses the first address until
	// that fails, and then the next.
	Addresses []string

	// Token returns the token to sign in with. If it is nil, the client is anonymous.
	Token TokenFunc

	// Grants returns the user's grants for topics that the token does not allow. A backend needs none.
	Grants GrantFunc

	// RetryFor is how long a request is retried: one minute by default, and at most nine. Subscriptions, states and a
	// worker that has started are retried without a limit.
	RetryFor time.Duration

	// HTTPClient sends the requests, for example with your CA or with tracing. Its Timeout is ignored, because it
	// would also end subscriptions, and redirects are not followed. Use a context to limit a call.
	HTTPClient *http.Client

	// Logger gets a warning for each failure that the client handles by itself. The default is [slog.Default].
	Logger *slog.Logger
}

// A Client talks to one cluster. Create one and share it: it is safe for concurrent use.
type Client struct {
	nodes         []string
	http          http.Client
	ownsTransport bool
	tokens        *credentialCache
	grants        *credentialCache
	publisher     *publisher
	retryFor      time.Duration
	log           *slog.Logger

	current     atomic.Int64 // the index of the node in use
	reachedNode atomic.Bool

	life  context.Context // ends with Close
	end   context.CancelCauseFunc
	mu    sync.Mutex // orders the start of a task and Close
	tasks sync.WaitGroup
}

// NewClient checks the configuration and returns a client. It does not connect yet.
func NewClient(config Config) (*Client, error) {
	c := &Client{retryFor: cmp.Or(config.RetryFor, time.Minute), log: cmp.Or(config.Logger, slog.Default())}
	for _, address := range config.Addresses {
		if node := strings.TrimRight(address, "/"); !slices.Contains(c.nodes, node) {
			c.nodes = append(c.nodes, node)
		}
	}
	if len(c.nodes) == 0 || slices.ContainsFunc(c.nodes, func(node string) bool { return !isNodeAddress(node) }) {
		// The message does not repeat the address, which may contain a password.
		return nil, errorf(ErrAddress,
			"An address is missing or not valid. Write it like http://127.0.0.1:8080, and pass credentials in Token.")
	}
	if c.retryFor < 0 || c.retryFor > longestRetry {
		return nil, errorf(ErrInvalidRequest,
			"RetryFor must be between 0 and %v. A later retry could store a message twice.", longestRetry)
	}
	if config.HTTPClient != nil {
		c.http = *config.HTTPClient
	} else {
		c.http.Transport, c.ownsTransport = newTransport(), true
	}
	c.http.Timeout = 0
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	c.life, c.end = context.WithCancelCause(context.Background())
	c.tokens, c.grants = newTokenCache(c.life, config.Token), newGrantCache(c.life, config.Grants)
	c.publisher = newPublisher(c)
	return c, nil
}

// Close ends the client's subscriptions and closes its connections. Calls that are in progress, and later ones, fail
// with [ErrClosed]. So wait for the results of [Client.PublishAsync], and stop your workers, first.
func (c *Client) Close() {
	c.publisher.close()
	c.mu.Lock()
	c.end(ErrClosed)
	c.mu.Unlock()
	c.tasks.Wait()
	c.dropIdleConnections()
}

// spawn runs a task that Close waits for. The task must end with c.life.
func (c *Client) spawn(task func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life.Err() != nil {
		go task() // It only has to clean up, and Close may have returned already.
		return
	}
	c.tasks.Add(1)
	go func() {
		defer c.tasks.Done()
		task()
	}()
}

func (c *Client) dropIdleConnections() {
	if c.ownsTransport {
		c.http.CloseIdleConnections()
	}
}

func newTransport() *http.Transport {
	return &http.Transport{
		Proxy:               http.ProxyFromEnvironment,
		DialContext:         (&net.Dialer{Timeout: requestTimeout}).DialContext,
		TLSHandshakeTimeout: requestTimeout,
		ForceAttemptHTTP2:   true,
		// Without pings, a retry would use the same dead HTTP/2 connection again.
		HTTP2:               &http.HTTP2Config{SendPingTimeout: 30 * time.Second, PingTimeout: requestTimeout},
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     time.Minute, // A node closes an idle connection after 75 s.
	}
}

func isNodeAddress(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	_, err = strconv.ParseUint(cmp.Or(u.Port(), "80"), 10, 16)
	return err == nil && (u.Scheme == "http" || u.Scheme == "https") && u.Hostname() != "" && u.User == nil &&
		!strings.ContainsAny(address, "?#")
}

// both returns a context that has the values of ctx, and ends with ctx or with other.
func both(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(other, func() { cancel(context.Cause(other)) })
	if other.Err() != nil {
		cancel(context.Cause(other))
	}
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// lifeFrom returns the context of a subscription or a state. It has the values of ctx, and ends with the client.
func (c *Client) lifeFrom(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	ctx, release := both(context.WithoutCancel(ctx), c.life)
	life, end := context.WithCancelCause(ctx)
	return life, func(cause error) {
		end(cause)
		release()
	}
}

// orZero lets nil stand for the default options.
func orZero[T any](options *T) T {
	if options == nil {
		options = new(T)
	}
	return *options
}
