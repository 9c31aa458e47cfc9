package tidings

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"
)

// The kinds of errors. Test for one with [errors.Is].
var (
	// ErrUnavailable means that no node has accepted the request within [Config.RetryFor]. It can succeed later.
	ErrUnavailable = errors.New("tidings: unavailable")
	// ErrLimit means that the user has reached a rate limit, and must wait for [Error.RetryAfter], or that a limit
	// leaves no room for the filter of [Subscription.Add].
	ErrLimit = errors.New("tidings: limit reached")
	// ErrAddress means that the address is not that of a Tidings node, or that its certificate is not trusted.
	ErrAddress = errors.New("tidings: wrong address")
	// ErrAuthentication means that the token is missing or not valid.
	ErrAuthentication = errors.New("tidings: not signed in")
	// ErrForbidden means that neither the token nor a rule allows the request.
	ErrForbidden = errors.New("tidings: forbidden")
	// ErrInvalidRequest means that a topic, filter, cursor or option is not valid, or that the message is too large.
	ErrInvalidRequest = errors.New("tidings: invalid request")
	// ErrPositionGone means that the message at [HistoryOptions.Before] and all older ones have been deleted.
	ErrPositionGone = errors.New("tidings: position is gone")
	// ErrTopicClosed means that the topic accepts no more messages.
	ErrTopicClosed = errors.New("tidings: topic is closed")
	// ErrConflict means that the topic has changed since [PublishOptions.IfMatch], or that the consumer exists with
	// other filters.
	ErrConflict = errors.New("tidings: conflict")
	// ErrNotSent means that a message was not published, because the client was closed, or because an earlier message of
	// its topic has an unknown outcome and could otherwise be stored after it.
	ErrNotSent = errors.New("tidings: not sent")
	// ErrQueueFull means that a message was not published, because 32 MiB of messages are waiting to be sent.
	ErrQueueFull = errors.New("tidings: queue is full")
	// ErrTooLarge means that the current values of a filter do not fit into [StateOptions.MaxBytes].
	ErrTooLarge = errors.New("tidings: too many values")
	// ErrInvalidValue means that [Message.Decode] has found other data than the expected JSON.
	ErrInvalidValue = errors.New("tidings: invalid value")
	// ErrClosed means that your program has closed the client or the subscription.
	ErrClosed = errors.New("tidings: closed")
)

// An Error describes a request that has failed. It never contains a token.
type Error struct {
	// Kind is one of the variables such as [ErrForbidden], or the error of the context that has ended the request.
	Kind error
	// Detail tells people what has happened, and what to do.
	Detail string
	// Status is the HTTP status, or 0 if there was no response.
	Status int
	// Topics has the refused filter of a subscription.
	Topics []string
	// RetryAfter is how long the node has asked the client to wait.
	RetryAfter time.Duration
	// MaybeStored is true if a failed publish may have stored its message anyway, for example because the connection
	// broke before the answer. Publish again with Key, and the message is stored once.
	MaybeStored bool
	// Key is the idempotency key of a failed publish.
	Key string

	cause    error
	refusals []refusal // if the node has refused all filters of a request
	limited  bool      // RetryAfter is that of the user's limit, so another node would say the same
}

func (e *Error) Error() string { return fmt.Sprintf("%v: %s", e.Kind, e.Detail) }

// Unwrap returns the kind, and the error of the network or of your [TokenFunc] if that was the cause.
func (e *Error) Unwrap() []error {
	if e.cause == nil {
		return []error{e.Kind}
	}
	return []error{e.Kind, e.cause}
}

func errorf(kind error, format string, args ...any) *Error {
	err := fmt.Errorf(format, args...)
	return &Error{Kind: kind, Detail: err.Error(), cause: errors.Unwrap(err)}
}

// interrupted is the error of a call whose context has ended. It tells what the call was struggling with.
func interrupted(ctx context.Context, last *Error) *Error {
	failure := *cmp.Or(last, &Error{Detail: "No node has responded yet."})
	if failure.Kind = ctx.Err(); errors.Is(context.Cause(ctx), ErrClosed) {
		failure.Kind, failure.cause = ErrClosed, nil
	}
	return &failure
}

func (e *Error) isAboutAccess() bool { return e.Kind == ErrAuthentication || e.Kind == ErrForbidden }

func notANode(node string) *Error {
	return errorf(ErrAddress, "%s answers, but it is not a Tidings node. Check the address.", node)
}

// A problem is the error document of a node. That of a proxy's response is empty.
type problem struct {
	Status     int
	Detail     string
	Outcome    string
	Topics     []string
	RetryAfter uint32
	Refused    []refusal
}

// A refusal names a filter that a node has left out of a request.
type refusal struct {
	Topic, Detail string
	Status        int
}

func (r refusal) asError() *Error {
	return problem{Detail: r.Detail}.asError(r.Status, "The node")
}

func (p problem) asError(status int, node string) *Error {
	e := &Error{
		Detail:     cmp.Or(p.Detail, fmt.Sprintf("%s answers with status %d.", node, status)),
		Status:     status,
		Topics:     p.Topics,
		RetryAfter: time.Duration(p.RetryAfter) * time.Second,
		limited:    p.RetryAfter > 0,
		refusals:   p.Refused,
	}
	switch {
	case status == http.StatusRequestTimeout, status == http.StatusTooEarly, status == http.StatusTooManyRequests:
		e.Kind = ErrUnavailable
	case status >= 500 && status != http.StatusNotImplemented && status != http.StatusHTTPVersionNotSupported:
		e.Kind, e.MaybeStored = ErrUnavailable, p.Outcome != "refused"
	case status == http.StatusUnauthorized:
		e.Kind, e.Detail = ErrAuthentication, e.Detail+" Check the client's token."
	case status == http.StatusForbidden:
		e.Kind, e.Detail = ErrForbidden, e.Detail+" Check the topic, the token and the node's access rules."
	case status == http.StatusRequestEntityTooLarge:
		e.Kind, e.Detail = ErrInvalidRequest, e.Detail+" Send a smaller message."
	case p.Detail == "":
		e.Kind, e.Detail = ErrAddress, notANode(node).Detail
	case status == http.StatusConflict, status == http.StatusPreconditionFailed:
		e.Kind = ErrConflict
	case status == http.StatusGone:
		e.Kind = ErrPositionGone
	default:
		e.Kind = ErrInvalidRequest
	}
	return e
}
