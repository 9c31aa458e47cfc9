package tidings

// These tests check what is specific to Go. The cases that all client libraries share check the protocol.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

const (
	patience = time.Minute
	noNode   = "http://127.0.0.1:1"
)

func TestMain(m *testing.M) {
	if os.Getenv("TIDINGS_URL") == "" {
		fmt.Println("No test has run. Set TIDINGS_URL to the address of a new node without access control.")
		return
	}
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func connect(t *testing.T, config Config) *Client {
	if config.Addresses == nil {
		config.Addresses = []string{os.Getenv("TIDINGS_URL")}
	}
	config.Logger = slog.New(slog.DiscardHandler)
	client := must(NewClient(config))
	t.Cleanup(client.Close)
	return client
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			stacks := make([]byte, 1<<20)
			t.Fatalf("waited in vain for %s\n%s", what, stacks[:runtime.Stack(stacks, true)])
		}
	}
}

func expectError(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Errorf("got the error %v, want %v", err, kind)
	}
}

func expectNext(t *testing.T, s *Subscription, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	if message, err := s.Next(ctx); err != nil || string(message.Data) != text {
		t.Fatalf("got %.200s and the error %v, want %.40q", orZero(message).Data, err, text)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestCloseEndsEveryCallAndLeavesNoGoroutine(t *testing.T) {
	before := runtime.NumGoroutine()
	asked := make(chan struct{})
	healthy, unreachable := connect(t, Config{}), connect(t, Config{Addresses: []string{noNode}})
	signingIn := connect(t, Config{Token: func(ctx context.Context) (string, error) {
		close(asked)
		<-ctx.Done()
		return "", ctx.Err()
	}})
	must(healthy.Publish(t.Context(), t.Name(), nil, nil))
	must(healthy.Subscribe(t.Context(), []string{t.Name()}, &SubscribeOptions{Start: Earliest()})) // never read or closed
	must(healthy.State(t.Context(), t.Name(), nil))
	quiet := must(healthy.Subscribe(t.Context(), []string{t.Name()}, nil))

	calls := []func() error{
		func() error { _, err := quiet.Next(t.Context()); return err },
		func() error { _, err := unreachable.Publish(t.Context(), "a", nil, nil); return err },
		func() error { _, err := unreachable.Subscribe(t.Context(), []string{"a"}, nil); return err },
		func() error { _, err := unreachable.State(t.Context(), "a", nil); return err },
		func() error { _, err := signingIn.History(t.Context(), "a", nil); return err },
	}
	results := make(chan error)
	for _, call := range calls {
		go func() { results <- call() }()
	}
	<-asked
	for _, client := range []*Client{healthy, unreachable, signingIn} {
		client.Close()
	}
	for _, call := range calls {
		expectError(t, <-results, ErrClosed)
		expectError(t, call(), ErrClosed)
	}
	eventually(t, "the goroutines to end", func() bool { return runtime.NumGoroutine() <= before })
}

func TestASlowReaderLosesNothingAndHoldsLittle(t *testing.T) {
	const size, count = 500_000, 20
	text := func(n int) string { return strings.Repeat(string(rune('a'+n)), size) }
	client := connect(t, Config{})
	s := must(client.Subscribe(t.Context(), []string{t.Name()}, nil))
	for n := range count {
		must(client.Publish(t.Context(), t.Name(), []byte(text(n)), nil))
	}
	eventually(t, "a full inbox", func() bool { return !s.inbox.holdsLessThan(inboxItems) })
	for n := range count {
		s.inbox.mu.Lock()
		if s.inbox.bytes > inboxBytes+2*size {
			t.Errorf("the subscription holds %d bytes", s.inbox.bytes)
		}
		s.inbox.mu.Unlock()
		expectNext(t, s, text(n))
	}
}

func TestASubscriptionOutlivesContextsAndTheTimeoutOfYourHTTPClient(t *testing.T) {
	var streams atomic.Int32
	own := &http.Client{Timeout: time.Nanosecond, Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/v1/events" {
			streams.Add(1)
		}
		return http.DefaultTransport.RoundTrip(r)
	})}
	client := connect(t, Config{HTTPClient: own})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	s := must(client.Subscribe(ctx, []string{t.Name()}, nil))
	cancel()
	ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := s.Next(ctx)
	expectError(t, err, context.DeadlineExceeded)

	must(client.Publish(t.Context(), t.Name(), []byte("live"), &PublishOptions{Unstored: true}))
	expectNext(t, s, "live")
	if streams.Load() != 1 {
		t.Errorf("the subscription has opened %d streams, want 1", streams.Load())
	}
}

func TestACancelledPublishHasItsKeyAndItsOutcome(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	losesAnswers := &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		must(http.DefaultTransport.RoundTrip(r)).Body.Close()
		cancel()
		<-r.Context().Done()
		return nil, r.Context().Err()
	})}
	_, err := connect(t, Config{HTTPClient: losesAnswers}).Publish(ctx, t.Name(), nil, nil)
	expectError(t, err, context.Canceled)
	var failure *Error
	if !errors.As(err, &failure) || !failure.MaybeStored {
		t.Fatalf("got %#v, want an error with MaybeStored", err)
	}
	if !must(connect(t, Config{}).Publish(t.Context(), t.Name(), nil, &PublishOptions{Key: failure.Key})).Duplicate {
		t.Error("the message was stored twice")
	}
}

func TestATokenFunctionCanFailPanicOrHang(t *testing.T) {
	broken := errors.New("the database is down")
	for name, c := range map[string]struct {
		token TokenFunc
		want  []error
	}{
		"fails":       {func(context.Context) (string, error) { return "", broken }, []error{ErrUnavailable, broken}},
		"panics":      {func(context.Context) (string, error) { panic("oops") }, []error{ErrUnavailable}},
		"signs out":   {func(context.Context) (string, error) { return "", ErrAuthentication }, []error{ErrAuthentication}},
		"ignores ctx": {func(context.Context) (string, error) { select {} }, []error{context.Canceled}},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			token := func(own context.Context) (string, error) {
				if c.want[0] == context.Canceled {
					cancel()
				}
				return c.token(own)
			}
			_, err := connect(t, Config{Token: token, RetryFor: 100 * time.Millisecond}).Publish(ctx, "a", nil, nil)
			for _, kind := range c.want {
				expectError(t, err, kind)
			}
			if !strings.Contains(err.Error(), "token function") {
				t.Errorf("the error does not name the token function: %v", err)
			}
		})
	}
}

func TestNoPayloadStopsASubscription(t *testing.T) {
	client := connect(t, Config{})
	s := must(client.Subscribe(t.Context(), []string{t.Name()}, nil))
	deep := strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000)
	asJSON := &PublishOptions{ContentType: "application/json"}
	for _, payload := range []string{"1e999", "123456789012345678901234567890", `"text"`, "null", "\xff"} {
		must(client.Publish(t.Context(), t.Name(), []byte(payload), asJSON))
		expectNext(t, s, payload)
	}
	for _, notJSON := range []string{deep, "{broken"} {
		must(client.Publish(t.Context(), t.Name(), []byte(notJSON), asJSON))
		expectNext(t, s, `"`+notJSON+`"`)
	}
}

func TestRemoveDiscardsWhatIsNotTakenYet(t *testing.T) {
	client := connect(t, Config{})
	left, kept := t.Name()+"/left", t.Name()+"/kept"
	must(client.Publish(t.Context(), left, []byte("unwanted"), nil))
	s := must(client.Subscribe(t.Context(), nil, nil))
	must(s.Add(t.Context(), left, Last(1)))
	must(s.Add(t.Context(), kept, Latest()))
	s.Remove(left)
	must(client.Publish(t.Context(), kept, []byte("wanted"), nil))
	expectNext(t, s, "wanted")
}

func TestAnAddEndsWithItsContextOrAfterRetryFor(t *testing.T) {
	hanging := func(ctx context.Context, _ []string) (map[string]string, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	s := must(connect(t, Config{Grants: hanging, RetryFor: 50 * time.Millisecond}).Subscribe(t.Context(), nil, nil))
	_, err := s.Add(t.Context(), "late", Latest())
	expectError(t, err, ErrUnavailable)

	s = must(connect(t, Config{Grants: hanging}).Subscribe(t.Context(), nil, nil))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err = s.Add(ctx, "cancelled", Latest())
	expectError(t, err, context.Canceled)
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.filters) > 0 {
		t.Errorf("the subscription still has %v", namesOf(s.filters))
	}
}

func TestPublishWaitsForRoomInTheQueueAndPublishAsyncDoesNot(t *testing.T) {
	signedIn := make(chan struct{})
	client := connect(t, Config{Token: func(context.Context) (string, error) {
		<-signedIn
		return "", nil
	}})
	ctx, withdraw := context.WithCancel(t.Context())
	client.PublishAsync(ctx, t.Name(), nil, nil)
	client.publisher.update(func() { // as if the message had 32 MiB
		client.publisher.topics[t.Name()].front().cost, client.publisher.bytes = maxQueueBytes, maxQueueBytes
	})
	_, err := client.PublishAsync(t.Context(), t.Name(), nil, nil).Wait(t.Context())
	expectError(t, err, ErrQueueFull)

	published := make(chan error)
	go func() { _, err := client.Publish(t.Context(), t.Name(), []byte("patient"), nil); published <- err }()
	eventually(t, "the call to wait", func() (waits bool) {
		client.publisher.update(func() { waits = client.publisher.awaitingRoom.Len() == 1 })
		return waits
	})
	withdraw()
	close(signedIn)
	if err := <-published; err != nil {
		t.Fatal(err)
	}
}

func TestASlowTokenFunctionIsAskedOnceForEachAttempt(t *testing.T) {
	var calls atomic.Int32
	client := connect(t, Config{Token: func(context.Context) (string, error) {
		calls.Add(1)
		time.Sleep(3 * slowRequest) // The time in which further requests could start.
		return "", ErrAuthentication
	}})
	_, err := client.Publish(t.Context(), t.Name(), nil, nil)
	if expectError(t, err, ErrAuthentication); calls.Load() != 2 {
		t.Errorf("the function was called %d times, want 2", calls.Load())
	}
}

func TestAMessageThatSpoilsItsRequestFailsAlone(t *testing.T) {
	queued := make(chan struct{})
	strict := &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		if !bytes.Contains(must(io.ReadAll(must(r.GetBody()))), []byte("spoils")) {
			return http.DefaultTransport.RoundTrip(r)
		}
		r = r.Clone(r.Context())
		r.Body, r.GetBody, r.ContentLength = io.NopCloser(strings.NewReader("[")), nil, 1
		return http.DefaultTransport.RoundTrip(r)
	})}
	client := connect(t, Config{HTTPClient: strict, Token: func(context.Context) (string, error) {
		<-queued
		return "", nil
	}})
	var results []*PublishResult
	for _, text := range []string{"before", "spoils", "after"} {
		results = append(results, client.PublishAsync(t.Context(), t.Name(), []byte(text), nil))
	}
	close(queued)
	for i, want := range []error{nil, ErrInvalidRequest, nil} {
		_, err := results[i].Wait(t.Context())
		expectError(t, err, want)
	}
}

func TestASlowReaderOfAStateGetsOnlyTheDifference(t *testing.T) {
	client := connect(t, Config{})
	kept, fleeting := t.Name()+"/kept", t.Name()+"/fleeting"
	state := must(client.State(t.Context(), t.Name()+"/+", nil))
	must(client.Set(t.Context(), fleeting, []byte("never seen"), nil))
	must(client.Set(t.Context(), kept, []byte("old"), nil))
	must(client.Clear(t.Context(), fleeting, nil))
	must(client.Set(t.Context(), kept, []byte("new"), &PublishOptions{Properties: map[string][]string{"to": {"a&b+é"}}}))
	eventually(t, "the newest value", func() bool { return string(orZero(state.Get(kept)).Data) == "new" })

	var seen []string
	for change := range state.Changes(t.Context()) {
		if seen = append(seen, string(orZero(change.Value).Data)); change.IsComplete {
			break
		}
	}
	if !slices.Equal(seen, []string{"new", ""}) {
		t.Errorf("got the changes %q, want the new value and then completeness", seen)
	}
	if got := must(client.Get(t.Context(), kept)).Message.Properties["to"]; !slices.Equal(got, []string{"a&b+é"}) {
		t.Errorf("got the property %q", got)
	}
}

func TestAChangeThatALimitRefusesFailsAndKeepsTheFilters(t *testing.T) {
	atLimit := &http.Client{Transport: roundTripper(func(r *http.Request) (*http.Response, error) {
		if bytes.Contains(must(io.ReadAll(must(r.GetBody()))), []byte(`"added"`)) {
			return &http.Response{StatusCode: http.StatusTooManyRequests, Body: http.NoBody}, nil
		}
		return http.DefaultTransport.RoundTrip(r)
	})}
	client := connect(t, Config{HTTPClient: atLimit})
	s := must(client.Subscribe(t.Context(), []string{t.Name()}, nil))
	must(client.Publish(t.Context(), t.Name(), []byte("kept"), nil))
	_, err := s.Add(t.Context(), "other", Latest())
	expectError(t, err, ErrLimit)
	expectNext(t, s, "kept")
}

func TestAChangeKeepsTheGapWithWhichASubscriptionHasStarted(t *testing.T) {
	text := func(n int) string { return strings.Repeat(fmt.Sprint(n), 900_000) }
	client := connect(t, Config{})
	for n := range 5 { // Only four fit into the 4 MiB of Last.
		must(client.Publish(t.Context(), t.Name(), []byte(text(n)), nil))
	}
	s := must(client.Subscribe(t.Context(), []string{t.Name()}, &SubscribeOptions{Start: Last(5)}))
	must(s.Add(t.Context(), "other", Latest()))
	if _, err := s.Next(t.Context()); !errors.As(err, new(*GapError)) {
		t.Fatalf("got the error %v, want a gap", err)
	}
	expectNext(t, s, text(1))
}

func TestGoroutinesShareASubscriptionWhileItsFiltersChange(t *testing.T) {
	const count = 60
	client := connect(t, Config{})
	s := must(client.Subscribe(t.Context(), []string{t.Name()}, nil))
	var received [count]atomic.Int32
	var readers sync.WaitGroup
	for range 4 {
		readers.Add(1)
		go func() {
			defer readers.Done()
			for message, err := range s.Messages(t.Context()) {
				if err == nil {
					received[message.Data[0]].Add(1)
				}
			}
		}()
	}
	for n := range count {
		must(client.Publish(t.Context(), t.Name(), []byte{byte(n)}, nil))
		must(s.Add(t.Context(), fmt.Sprint("other/", n), Latest()))
		s.Remove(fmt.Sprint("other/", n-1))
	}
	eventually(t, "the last message", func() bool { return received[count-1].Load() > 0 })
	s.Close()
	readers.Wait()
	for n := range received {
		if times := received[n].Load(); times != 1 {
			t.Errorf("message %d has arrived %d times", n, times)
		}
	}
}

func TestTimesReachTheNode(t *testing.T) {
	client := connect(t, Config{})
	must(client.Publish(t.Context(), t.Name(), []byte("early"), nil))
	must(client.Publish(t.Context(), t.Name(), []byte("fleeting"), &PublishOptions{TTL: time.Microsecond}))
	eventually(t, "the message to expire", func() bool { return len(must(client.History(t.Context(), t.Name(), nil))) == 1 })
	after := must(client.History(t.Context(), t.Name(), nil))[0].Time.Add(time.Millisecond).In(time.FixedZone("", 3600))
	must(client.Publish(t.Context(), t.Name(), []byte("late"), &PublishOptions{TTL: time.Hour}))
	expectNext(t, must(client.Subscribe(t.Context(), []string{t.Name()}, &SubscribeOptions{Start: Since(after)})), "late")
}

func TestASignerDoesNotPrintItsSecret(t *testing.T) {
	secret := []byte("a secret")
	signer := must(NewSigner(secret))
	printed := fmt.Appendf(nil, "%s %s %#v", signer, *signer, signer)
	if bytes.Contains(printed, secret) || bytes.Contains(printed, fmt.Appendf(nil, "%#x", secret[0])) {
		t.Errorf("printed %s", printed)
	}
}

func TestAWorkerSurvivesAPanicFinishesItsJobAndLeavesNoGoroutine(t *testing.T) {
	type key struct{}
	before := runtime.NumGoroutine()
	client := connect(t, Config{})
	must(client.Publish(t.Context(), t.Name(), []byte("job"), nil))
	ctx, stop := context.WithTimeout(context.WithValue(t.Context(), key{}, "value"), patience)
	defer stop()

	var seen string
	err := client.Work(ctx, "a group", t.Name(), func(ctx context.Context, job Job) error {
		if job.Attempt == 1 {
			panic("oops")
		}
		stop()
		seen = fmt.Sprintf("%s %d %v %v", job.Data, job.Attempt, ctx.Value(key{}), ctx.Err())
		return nil
	}, &WorkOptions{RetryDelay: time.Millisecond})
	if want := "job 2 value <nil>"; err != nil || seen != want {
		t.Errorf("got %q and the error %v, want %q", seen, err, want)
	}

	ended := make(chan error)
	go func() { ended <- client.Work(t.Context(), "a group", t.Name(), nil, nil) }()
	client.Close()
	expectError(t, <-ended, ErrClosed)
	eventually(t, "the goroutines to end", func() bool { return runtime.NumGoroutine() <= before })
}
