package tidings

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	renewBefore       = time.Minute           // its expiry; a token with a short life is replaced after half of it
	grantsDelay       = 10 * time.Millisecond // for which a call of the GrantFunc waits for more topics
	grantsPerCall     = 500                   // Web frameworks accept bodies of about 100 kB.
	grantsKept        = 100_000               // With this many, the client forgets all, and asks again for those it needs.
	callsAfterFailure = 8
	tokenKey          = "" // The token is kept like the grant of a topic that cannot exist.
)

// A TokenFunc returns a token to sign in with. The client keeps the token, and calls the function again shortly before
// the token expires, and once after a refusal.
//
// If the function fails, or has not returned when ctx ends after 10 s, it is retried like a request. Return an error
// that wraps [ErrAuthentication] if the user is signed out: the client then asks only once more.
type TokenFunc func(ctx context.Context) (string, error)

// StaticToken returns a [TokenFunc] for a token that never changes.
func StaticToken(token string) TokenFunc {
	return func(context.Context) (string, error) { return token, nil }
}

// A GrantFunc returns the user's grants by topic, and leaves out the topics that the user may not open. The client calls
// it like a [TokenFunc], with up to 500 topics that the token does not allow. Several calls can run at the same time.
type GrantFunc func(ctx context.Context, topics []string) (map[string]string, error)

// A credential is a token or a grant. Its other fields are set when done is closed.
type credential struct {
	done   chan struct{} // shared by all credentials of one call
	value  string        // empty if the application has none
	err    error
	claims claims
}

// noCredential stands for the token of an anonymous client, and for a grant that is not needed.
var noCredential = func() *credential {
	c := &credential{done: make(chan struct{})}
	close(c.done)
	return c
}()

func (c *credential) isDone() bool { return isClosed(c.done) }

func (c *credential) isStale() bool {
	return c.isDone() && (c.err != nil || !c.claims.renewAt.IsZero() && time.Now().After(c.claims.renewAt))
}

// A credentialCache keeps the grants, or the one token, until they are about to expire or a node refuses them. Requests
// that need new ones at the same time share one call of the application's function.
type credentialCache struct {
	name  string // "token" or "grants"
	fetch GrantFunc
	delay time.Duration
	life  context.Context

	mu      sync.Mutex
	entries map[string]*credential
	// These calls have not begun, so more topics can join them. The first is for new topics. Topics whose last call has
	// failed are spread over the others, so that one that makes the function fail or hang is soon alone.
	nextCalls [1 + callsAfterFailure]*credentialCall
	spread    []int // the places in nextCalls for the next of those topics
}

type credentialCall struct {
	done    chan struct{}
	entries map[string]*credential
}

func newTokenCache(life context.Context, token TokenFunc) *credentialCache {
	cache := &credentialCache{name: "token", life: life, entries: map[string]*credential{}}
	if token != nil {
		cache.fetch = func(ctx context.Context, _ []string) (map[string]string, error) {
			value, err := token(ctx)
			return map[string]string{tokenKey: value}, err
		}
	}
	return cache
}

func newGrantCache(life context.Context, grants GrantFunc) *credentialCache {
	return &credentialCache{name: "grants", fetch: grants, delay: grantsDelay, life: life, entries: map[string]*credential{}}
}

// lookUp returns at once. If the credential is not done, the application is being asked for it.
func (c *credentialCache) lookUp(ctx context.Context, topic string) *credential {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lookUpLocked(ctx, topic)
}

func (c *credentialCache) lookUpLocked(ctx context.Context, topic string) *credential {
	if c.fetch == nil {
		return noCredential
	}
	entry, place := c.entries[topic], 0
	switch {
	case entry == nil:
	case !entry.isStale():
		return entry
	case entry.err != nil:
		if len(c.spread) == 0 {
			c.spread = rand.Perm(callsAfterFailure)
		}
		place, c.spread = 1+c.spread[0], c.spread[1:]
	}
	if len(c.entries) >= grantsKept {
		clear(c.entries)
	}
	call := c.nextCalls[place]
	if call == nil || len(call.entries) == grantsPerCall {
		call = &credentialCall{done: make(chan struct{}), entries: map[string]*credential{}}
		c.nextCalls[place] = call
		// The call must outlive the request that starts it, because others may wait for it too.
		go c.run(context.WithoutCancel(ctx), call, place)
	}
	if call.entries[topic] == nil {
		call.entries[topic] = &credential{done: call.done}
	}
	c.entries[topic] = call.entries[topic]
	return c.entries[topic]
}

// isCurrent is false once a credential has been discarded or replaced.
func (c *credentialCache) isCurrent(topic string, entry *credential) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return entry == noCredential || c.entries[topic] == entry
}

func (c *credentialCache) isFetching(topic string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.entries[topic] != nil && !c.entries[topic].isDone()
}

// await returns the error of the application's function, if it has failed.
func (c *credentialCache) await(ctx context.Context, entry *credential) error {
	select {
	case <-entry.done:
		return entry.err
	case <-ctx.Done():
		return errorf(ErrUnavailable, "The %s function has not returned yet.", c.name)
	}
}

// discard makes the next request fetch a new credential, unless the refused one is replaced already. It reports whether
// there is a function to ask.
func (c *credentialCache) discard(topic string, refused *credential) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[topic] == refused {
		delete(c.entries, topic)
	}
	return refused != noCredential
}

func (c *credentialCache) run(ctx context.Context, call *credentialCall, place int) {
	ctx, cancel := both(ctx, c.life)
	defer cancel()
	sleep(ctx, c.delay)
	c.mu.Lock()
	if c.nextCalls[place] == call {
		c.nextCalls[place] = nil
	}
	c.mu.Unlock()

	values, err := c.ask(ctx, slices.Sorted(maps.Keys(call.entries)))
	if errors.Is(err, ErrAuthentication) {
		err = errorf(ErrAuthentication, "The %s function has failed: %w.", c.name, err)
	} else if err != nil {
		err = errorf(ErrUnavailable, "The %s function has failed: %w.", c.name, err)
	}
	for topic, entry := range call.entries {
		entry.value, entry.err = strings.TrimSpace(values[topic]), err
		if strings.ContainsFunc(entry.value, isNotPrintable) && topic == tokenKey {
			entry.err = errorf(ErrAuthentication, "The token has a character that an HTTP header cannot have. Check the token function.")
		} else if strings.ContainsFunc(entry.value, isNotPrintable) {
			entry.value = "" // No request can carry it, so the node refuses this topic like one without a grant.
		}
		entry.claims = readClaims(entry.value)
	}
	close(call.done)
}

// ask does not wait for the function's goroutine, in case the function ignores its context.
func (c *credentialCache) ask(ctx context.Context, topics []string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var values map[string]string
	ended := make(chan error, 1)
	go func() {
		defer func() {
			if reason := recover(); reason != nil {
				ended <- fmt.Errorf("panic: %v", reason) // The application cannot recover in this goroutine.
			}
		}()
		var err error
		values, err = c.fetch(ctx, topics)
		ended <- err
	}()
	select {
	case err := <-ended:
		return values, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// A proof has the credentials of one request.
type proof struct {
	token  *credential
	grants map[string]*credential // by topic
}

// prove waits for the token, and for the grants of those topics that the token does not allow.
func (c *Client) prove(ctx context.Context, topics []string) (proof, error) {
	p := proof{token: c.tokens.lookUp(ctx, tokenKey), grants: map[string]*credential{}}
	if err := c.tokens.await(ctx, p.token); err != nil {
		return p, err
	}
	p.grants = c.grantsFor(ctx, topics, p.token.claims.readable)
	for _, grant := range p.grants {
		if err := c.grants.await(ctx, grant); err != nil {
			return p, err
		}
	}
	return p, nil
}

// grantsFor returns at once. No call of the application's function begins before it has all these topics. A filter with
// wildcards has no grant, and a topic that the token allows needs none.
func (c *Client) grantsFor(ctx context.Context, topics, allowed []string) map[string]*credential {
	c.grants.mu.Lock()
	defer c.grants.mu.Unlock()
	grants := make(map[string]*credential, len(topics))
	for _, topic := range topics {
		grants[topic] = noCredential
		if !hasWildcard(topic) && !slices.ContainsFunc(allowed, func(filter string) bool { return matches(filter, topic) }) {
			grants[topic] = c.grants.lookUpLocked(ctx, topic)
		}
	}
	return grants
}

// renew discards credentials that a node has refused, and reports whether the next request can have others.
func (c *Client) renew(p proof) bool {
	canRenew := c.tokens.discard(tokenKey, p.token)
	for topic, grant := range p.grants {
		canRenew = c.grants.discard(topic, grant) || canRenew
	}
	return canRenew
}

func (p proof) grantValues() []string {
	var values []string
	for _, grant := range p.grants {
		if grant.value != "" {
			values = append(values, grant.value)
		}
	}
	return values
}

// The claims are what the client reads of a token or a grant. Only the node verifies them.
type claims struct {
	// The times are zero if the token is not a JWT, has no expiry, or seems expired because this machine's clock is wrong.
	// The node's refusal then causes the renewal.
	renewAt, expiry    time.Time
	readable, writable []string
}

func (c claims) hasExpired() bool { return !c.expiry.IsZero() && time.Now().After(c.expiry) }

func readClaims(token string) claims {
	_, rest, _ := strings.Cut(token, ".")
	part, _, _ := strings.Cut(rest, ".")
	payload, err := base64.RawURLEncoding.DecodeString(part)
	var fields struct {
		Exp     float64
		Tidings json.RawMessage
	}
	if err != nil || json.Unmarshal(payload, &fields) != nil {
		return claims{}
	}
	var c claims
	// Only a token has lists here. A grant has a topic and a boolean.
	var allowed struct{ Subscribe, Publish, Manage oneOrMany }
	if json.Unmarshal(fields.Tidings, &allowed) == nil {
		c.readable, c.writable = allowed.Subscribe, slices.Concat(allowed.Publish, allowed.Manage)
	}
	expiry := time.UnixMilli(int64(fields.Exp * 1000))
	if left := time.Until(expiry); left > 0 {
		c.renewAt, c.expiry = expiry.Add(-min(renewBefore, left/2)), expiry
	}
	return c
}

func hasWildcard(filter string) bool { return strings.ContainsAny(filter, "+#") }

func matches(filter, topic string) bool {
	if strings.HasPrefix(topic, "$") && !strings.HasPrefix(filter, "$") {
		return false
	}
	wanted, levels := strings.Split(filter, "/"), strings.Split(topic, "/")
	for i, level := range wanted {
		if level == "#" {
			return true
		}
		if i == len(levels) || level != "+" && level != levels[i] {
			return false
		}
	}
	return len(wanted) == len(levels)
}

func isNotPrintable(r rune) bool { return r < ' ' || r > '~' }

func isClosed(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}
