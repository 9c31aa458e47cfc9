package tidings

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

// renewBefore is how long before its expiry a token is replaced. A token with a short life is replaced after half of it.
const renewBefore = time.Minute

// A TokenFunc returns a token to sign in with. The client keeps the token, and calls the function again shortly before
// the token expires, and once after a refusal.
//
// If the function fails, or has not returned when ctx ends after 10 s, it is retried like a request. Return an error
// that wraps [ErrAuthentication] to fail the request at once.
type TokenFunc func(ctx context.Context) (string, error)

// StaticToken returns a [TokenFunc] for a token that never changes.
func StaticToken(token string) TokenFunc {
	return func(context.Context) (string, error) { return token, nil }
}

// A tokenCache lets all requests share one call of the application's function.
type tokenCache struct {
	fetch TokenFunc
	life  context.Context

	mu     sync.Mutex
	newest *tokenCall
}

// The fields of a tokenCall are set when done is closed.
type tokenCall struct {
	done    chan struct{}
	token   string
	err     error
	renewAt time.Time // zero if the expiry is unknown
}

func (t *tokenCache) get(ctx context.Context) (string, error) {
	if t.fetch == nil {
		return "", nil
	}
	t.mu.Lock()
	call := t.newest
	if call == nil || call.isDone() && call.isStale() {
		call = t.start(ctx)
		t.newest = call
	}
	t.mu.Unlock()

	select {
	case <-call.done:
		return call.token, call.err
	case <-ctx.Done():
		return "", errorf(ErrUnavailable, "The token function has not returned yet.")
	}
}

// discard makes the next request fetch a token, unless the refused one is replaced already. It reports whether there is
// a function to ask.
func (t *tokenCache) discard(refused string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.newest != nil && t.newest.isDone() && t.newest.token == refused {
		t.newest = nil
	}
	return t.fetch != nil
}

func (t *tokenCache) start(ctx context.Context) *tokenCall {
	// The call must outlive the request that starts it, because others may wait for it too.
	ctx, release := both(context.WithoutCancel(ctx), t.life)
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	call := &tokenCall{done: make(chan struct{})}
	var once sync.Once
	finish := func(token string, err error) {
		once.Do(func() {
			call.set(strings.TrimSpace(token), err)
			close(call.done)
		})
	}
	// Nothing waits for the goroutine, in case the function ignores its context.
	stop := context.AfterFunc(ctx, func() { finish("", ctx.Err()) })
	go func() {
		defer release()
		defer cancel()
		defer stop()
		defer func() {
			if reason := recover(); reason != nil {
				finish("", fmt.Errorf("panic: %v", reason)) // The application cannot recover in this goroutine.
			}
		}()
		finish(t.fetch(ctx))
	}()
	return call
}

func (c *tokenCall) set(token string, err error) {
	switch {
	case errors.Is(err, ErrAuthentication):
		c.err = errorf(ErrAuthentication, "The token function has failed: %w.", err)
	case err != nil:
		c.err = errorf(ErrUnavailable, "The token function has failed: %w.", err)
	case strings.ContainsFunc(token, isNotPrintable):
		c.err = errorf(ErrAuthentication, "The token has a character that an HTTP header cannot have. Check the token function.")
	default:
		c.token, c.renewAt = token, renewalTime(token)
	}
}

func (c *tokenCall) isDone() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

func (c *tokenCall) isStale() bool {
	return c.err != nil || !c.renewAt.IsZero() && time.Now().After(c.renewAt)
}

// renewalTime returns zero if the token is not a JWT, has no expiry, or seems expired because this machine's clock is
// wrong. The node's refusal then causes the renewal.
func renewalTime(token string) time.Time {
	_, rest, _ := strings.Cut(token, ".")
	part, _, _ := strings.Cut(rest, ".")
	var claims struct{ Exp float64 }
	payload, err := base64.RawURLEncoding.DecodeString(part)
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return time.Time{}
	}
	expiry := time.UnixMilli(int64(claims.Exp * 1000))
	left := time.Until(expiry)
	if left <= 0 {
		return time.Time{}
	}
	return expiry.Add(-min(renewBefore, left/2))
}

func isNotPrintable(r rune) bool { return r < ' ' || r > '~' }
