// Runs the commands of ../README.md with the Go library.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"tidings.example/tidings"
)

type object = map[string]any

type command struct {
	ID                                                              int
	Op, Name, Client, TokenURL, CAFile, Topic, Type, Key, Hex       string
	ResponseTopic, Correlation, Since, Cursor, Consumer             string
	Before, UpTo, Secret, User, Group, Filter, URL                  string
	GrantURL, IfMatch, Position, Edit                               string
	Messages                                                        []command
	Stored                                                          *bool
	TTL, Interval                                                   float64
	Size, Index, MaxBytes                                           int
	URLs, Filters, Added, Subscribe, Manage                         []string
	Text                                                            *string
	JSON, Publish                                                   any
	Properties                                                      map[string][]string
	RetryFor, ExpiresIn, AckWait, RetryDelay, TimeLimit             float64
	Deletions                                                       bool
	Count                                                           int
	Last, Attempts, Concurrency                                     *int
	Retain, Close, Retained, Newest, Server, Continues, ExpectsJSON bool
}

// A client also collects what the library logs.
type client struct {
	*tidings.Client
	mu       sync.Mutex
	reported []string
}

func (c *client) Write(line []byte) (int, error) {
	var record struct{ Msg, Error string }
	check(json.Unmarshal(line, &record))
	if record.Msg == "tidings: a publish has failed" {
		return len(line), nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reported = append(c.reported, record.Error)
	return len(line), nil
}

type subscription struct {
	*tidings.Subscription
	lastTaken    string
	mu           sync.Mutex
	lost, states []string
}

func (s *subscription) note(list *[]string, entry string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*list = append(*list, entry)
}

func (s *subscription) read(list *[]string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return append([]string{}, *list...)
}

// A state also has a copy that is built from the changes alone.
type state struct {
	*tidings.State
	expectsJSON bool
	mu          sync.Mutex
	copied      map[string]*tidings.Message
}

// A queued call is one of the command enqueue.
type queued struct {
	*tidings.PublishResult
	cancel context.CancelFunc
}

type worker struct {
	stop context.CancelFunc
	done chan struct{}
	err  error
}

var (
	named sync.Map
	ctx   = context.Background()
	kinds = map[error]string{
		tidings.ErrUnavailable: "Unavailable", tidings.ErrLimit: "Limit", tidings.ErrAddress: "Address",
		tidings.ErrAuthentication: "Authentication", tidings.ErrForbidden: "Forbidden", tidings.ErrConflict: "Conflict",
		tidings.ErrInvalidRequest: "InvalidRequest", tidings.ErrPositionGone: "PositionGone", tidings.ErrTopicClosed: "TopicClosed",
		tidings.ErrNotSent: "NotSent", tidings.ErrQueueFull: "QueueFull", tidings.ErrTooLarge: "TooLarge",
		tidings.ErrInvalidValue: "InvalidValue",
	}
)

func main() {
	var output sync.Mutex
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		check(input.Decode(&c))
		go func() {
			value, err := run(c)
			if failure := (*tidings.Error)(nil); err == tidings.ErrClosed || errors.As(err, &failure) && failure.Kind == tidings.ErrClosed {
				return // A reset has ended the command.
			}
			reply := describeOutcome(value, err)
			reply["id"] = c.ID
			output.Lock()
			defer output.Unlock()
			check(json.NewEncoder(os.Stdout).Encode(reply))
		}()
	}
}

func run(c command) (any, error) {
	own, _ := named.Load(c.Name)
	sub, _ := own.(*subscription)
	found, _ := named.Load(c.Client)
	cl, _ := found.(*client)
	if c.Client != "" && cl == nil {
		return nil, tidings.ErrClosed // A reset has overtaken this command.
	}
	switch c.Op {
	case "features":
		return strings.Fields("catch-up own-ca message-cursors newest cancel members signing consumers workers moderation"), nil
	case "reset":
		for _, each := range named.Range {
			if cl, ok := each.(*client); ok {
				cl.Close()
			}
		}
		named.Clear()
		return nil, nil
	case "connect":
		return nil, connect(c)
	case "reported":
		if sub != nil {
			return sub.read(&sub.lost), nil
		}
		cl := own.(*client)
		cl.mu.Lock()
		defer cl.mu.Unlock()
		return append([]string{}, cl.reported...), nil
	case "publish":
		return describeReceipt(publish(cl, c))
	case "enqueue":
		named.Store(c.Name, enqueue(cl, c))
		return nil, nil
	case "outcomes":
		outcomes := []object{}
		for _, call := range own.([]queued) {
			outcomes = append(outcomes, describeOutcome(describeReceipt(call.Wait(ctx))))
		}
		return outcomes, nil
	case "cancel":
		call := own.([]queued)[c.Index]
		call.cancel()
		<-call.Done()
		return nil, nil
	case "close":
		cl.Close()
		return nil, nil
	case "removeMessage":
		return cl.RemoveMessage(ctx, c.Topic, c.Position)
	case "removeFromRoom":
		return nil, cl.RemoveFromRoom(ctx, c.User, c.Topic)
	case "disconnect":
		result, err := cl.Disconnect(ctx, c.User)
		return result.Count, err
	case "subscribe":
		return nil, subscribe(cl, c)
	case "connectionStates":
		return sub.read(&sub.states), nil
	case "get":
		value, err := cl.Get(ctx, c.Topic)
		if value.Message == nil {
			return object{"version": value.Version, "value": nil}, err
		}
		return object{"version": value.Version, "value": describe(value.Message)}, err
	case "set":
		data, options := message(c)
		if c.JSON != nil {
			return describeReceipt(cl.SetJSON(ctx, c.Topic, c.JSON, options))
		}
		return describeReceipt(cl.Set(ctx, c.Topic, data, options))
	case "clear":
		return describeReceipt(cl.Clear(ctx, c.Topic, &tidings.ClearOptions{IfMatch: c.IfMatch}))
	case "update":
		return update(cl, c)
	case "readValues":
		values, err := cl.Values(ctx, c.Filter, &tidings.StateOptions{MaxBytes: c.MaxBytes})
		texts := object{}
		for topic, message := range values {
			texts[topic] = string(message.Data)
		}
		return texts, err
	case "state":
		return nil, follow(cl, c)
	case "values":
		return own.(*state).describe()
	case "queryMembers":
		presence, err := cl.Members(ctx, c.Topic)
		members := []object{}
		for _, member := range presence.Members {
			members = append(members, object{"id": member.ID, "data": member.Data})
		}
		return object{"count": presence.Count, "members": members}, err
	case "take":
		return sub.take(c.Count)
	case "cursor":
		return orNil(sub.Cursor()), nil
	case "add":
		return sub.Add(ctx, c.Filter, start(c))
	case "remove":
		sub.Remove(c.Filter)
		return nil, nil
	case "acknowledge":
		return nil, sub.Ack(ctx, sub.lastTaken)
	case "unsubscribe":
		own.(interface{ Close() }).Close()
		return nil, nil
	case "history":
		messages, err := cl.History(ctx, c.Topic, &tidings.HistoryOptions{Limit: c.Count, Before: c.Before, UpTo: c.UpTo})
		items := []object{}
		for _, message := range messages {
			item := describe(message)
			item["position"] = message.Position
			items = append(items, item)
		}
		return items, err
	case "signToken", "signGrant":
		return sign(c)
	case "work":
		work(cl, c)
		return nil, nil
	case "stopWork", "awaitWork":
		w := own.(*worker)
		if c.Op == "stopWork" {
			w.stop()
		}
		<-w.done
		return nil, w.err
	}
	panic("unknown command " + c.Op)
}

func update(cl *client, c command) (any, error) {
	calls := 0
	receipt, err := cl.Update(ctx, c.Topic, func(current *tidings.Message) (tidings.Edit, error) {
		calls++
		switch c.Edit {
		case "keep":
			return tidings.Keep(), nil
		case "clear":
			return tidings.Clear(), nil
		case "throw":
			return tidings.Clear(), &tidings.Error{Kind: tidings.ErrConflict, Detail: "from the function"}
		}
		counter := map[string][]int{"n": {0}}
		if current != nil {
			if err := current.Decode(&counter); err != nil {
				return tidings.Keep(), err
			}
		}
		counter["n"][0]++
		return tidings.SetJSON(counter, &tidings.PublishOptions{TTL: seconds(c.TTL)}), nil
	})
	return object{"changed": receipt != nil, "calls": calls}, err
}

func connect(c command) (err error) {
	cl := new(client)
	config := tidings.Config{Addresses: c.URLs, RetryFor: seconds(c.RetryFor), Logger: slog.New(slog.NewJSONHandler(cl, nil))}
	if c.TokenURL != "" {
		config.Token = func(ctx context.Context) (string, error) {
			status, body, err := fetch(ctx, http.MethodGet, c.TokenURL, nil)
			if err == nil && status != http.StatusOK {
				err = errors.New(http.StatusText(status))
			}
			return body, err
		}
	}
	if c.GrantURL != "" {
		config.Grants = func(ctx context.Context, topics []string) (grants map[string]string, err error) {
			status, body, err := fetch(ctx, http.MethodPost, c.GrantURL, must(json.Marshal(topics)))
			if err == nil && status != http.StatusOK {
				err = errors.New(http.StatusText(status))
			}
			if err == nil {
				err = json.Unmarshal([]byte(body), &grants)
			}
			return grants, err
		}
	}
	if c.CAFile != "" {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile(c.CAFile)))
		config.HTTPClient = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	}
	if cl.Client, err = tidings.NewClient(config); err == nil {
		named.Store(c.Name, cl)
	}
	return err
}

func describeOutcome(value any, err error) object {
	var failure *tidings.Error
	switch {
	case err == nil:
		return object{"value": value}
	case errors.Is(err, context.Canceled):
		return object{"error": object{"kind": "Cancelled", "message": ""}}
	case !errors.As(err, &failure):
		check(err)
	}
	outcome := map[bool]string{true: "unknown", false: "refused"}[failure.MaybeStored]
	return object{"error": object{"kind": kinds[failure.Kind] + "Error", "message": err.Error(), "outcome": outcome, "key": failure.Key}}
}

func describeReceipt(receipt tidings.Receipt, err error) (any, error) {
	return object{"duplicate": receipt.Duplicate, "dropped": receipt.Dropped, "position": orNil(receipt.Position)}, err
}

// message returns the bytes to publish, unless the command has JSON.
func message(c command) ([]byte, *tidings.PublishOptions) {
	options := &tidings.PublishOptions{
		Type: c.Type, Key: c.Key, Retain: c.Retain, Close: c.Close, Properties: c.Properties, ResponseTopic: c.ResponseTopic,
		CorrelationData: must(hex.DecodeString(c.Correlation)), IfMatch: c.IfMatch, TTL: seconds(c.TTL),
		Unstored: c.Stored != nil && !*c.Stored,
	}
	switch {
	case c.Text != nil:
		return []byte(*c.Text), options
	case c.Size > 0 || c.JSON != nil:
		return bytes.Repeat([]byte("x"), c.Size), options
	}
	options.ContentType = "application/octet-stream"
	return must(hex.DecodeString(c.Hex)), options
}

func publish(cl *client, c command) (tidings.Receipt, error) {
	data, options := message(c)
	if c.JSON != nil {
		return cl.PublishJSON(ctx, c.Topic, c.JSON, options)
	}
	return cl.Publish(ctx, c.Topic, data, options)
}

func enqueue(cl *client, c command) (calls []queued) {
	for _, each := range c.Messages {
		ctx, cancel := context.WithCancel(ctx)
		if data, options := message(each); each.JSON != nil {
			calls = append(calls, queued{cl.PublishJSONAsync(ctx, each.Topic, each.JSON, options), cancel})
		} else {
			calls = append(calls, queued{cl.PublishAsync(ctx, each.Topic, data, options), cancel})
		}
		time.Sleep(seconds(c.Interval))
	}
	return calls
}

func subscribe(cl *client, c command) (err error) {
	s := &subscription{states: []string{tidings.Connecting.String()}}
	options := &tidings.SubscribeOptions{Start: start(c), Added: c.Added, Consumer: c.Consumer, Newest: c.Newest, Deletions: c.Deletions}
	options.OnConnectionState = func(state tidings.ConnectionState) { s.note(&s.states, state.String()) }
	if c.Continues {
		options.OnRefused = func(filter string, _ error) { s.note(&s.lost, filter) }
	}
	s.Subscription, err = cl.Subscribe(ctx, c.Filters, options)
	named.Store(c.Name, s)
	return err
}

func follow(cl *client, c command) (err error) {
	s := &state{expectsJSON: c.ExpectsJSON, copied: map[string]*tidings.Message{}}
	if s.State, err = cl.State(ctx, c.Filter, &tidings.StateOptions{MaxBytes: c.MaxBytes}); err != nil {
		return err
	}
	named.Store(c.Name, s)
	go func() {
		for change := range s.Changes(ctx) {
			s.mu.Lock()
			if delete(s.copied, change.Topic); change.Value != nil {
				s.copied[change.Topic] = change.Value
			}
			s.mu.Unlock()
		}
	}()
	return nil
}

func (s *state) describe() (any, error) {
	payloads := func(messages map[string]*tidings.Message) object {
		values := object{}
		for topic, message := range messages {
			var numbers map[string]int
			if !s.expectsJSON {
				values[topic] = string(message.Data)
			} else if errors.Is(message.Decode(&numbers), tidings.ErrInvalidValue) {
				values[topic] = "InvalidValueError"
			} else {
				values[topic] = numbers
			}
		}
		return values
	}
	values, isComplete := s.Snapshot()
	s.mu.Lock()
	defer s.mu.Unlock()
	return object{"complete": isComplete, "values": payloads(values), "copy": payloads(s.copied)}, s.Err()
}

func start(c command) tidings.Start {
	switch {
	case c.Cursor != "":
		return tidings.After(c.Cursor)
	case c.Last != nil:
		return tidings.Last(*c.Last)
	case c.Retained:
		return tidings.Retained()
	case c.Since == "earliest":
		return tidings.Earliest()
	case c.Since == "latest":
		return tidings.Latest()
	case c.Since != "":
		if age, err := time.ParseDuration(c.Since); err == nil {
			return tidings.Since(time.Now().Add(-age))
		}
		return tidings.Since(time.Time{}.AddDate(-5, 0, 0)) // A node refuses this too.
	}
	return tidings.Start{}
}

func (s *subscription) take(count int) ([]object, error) {
	items := []object{}
	for message, err := range s.Messages(ctx) {
		if gap := (*tidings.GapError)(nil); errors.As(err, &gap) {
			items, s.lastTaken = append(items, object{"gap": gap.Reason, "topics": gap.Topics, "cursor": gap.Cursor}), gap.Cursor
		} else if err != nil {
			return nil, err
		} else {
			items, s.lastTaken = append(items, describe(message)), message.Cursor
		}
		if len(items) == count {
			break
		}
	}
	return items, nil
}

func describe(m *tidings.Message) object {
	item := object{"topic": m.Topic, "type": orNil(m.Type), "sender": orNil(m.Sender), "cursor": orNil(m.Cursor)}
	if m.Properties != nil {
		item["properties"], item["responseTopic"] = m.Properties, orNil(m.ResponseTopic)
		item["correlation"] = orNil(hex.EncodeToString(m.CorrelationData))
	}
	switch m.ContentType {
	case "application/json":
		var value map[string][]*int64
		check(m.Decode(&value))
		item["json"] = value
	case "application/octet-stream":
		item["hex"] = hex.EncodeToString(m.Data)
	default:
		item["text"] = string(m.Data)
	}
	return item
}

func sign(c command) (string, error) {
	signer, err := tidings.NewSigner([]byte(c.Secret))
	if err != nil {
		return "", err
	}
	if c.Op == "signGrant" {
		return signer.Grant(c.User, c.Topic, &tidings.GrantOptions{Publish: c.Publish == true, ExpiresIn: seconds(c.ExpiresIn)})
	}
	options := &tidings.TokenOptions{Subscribe: c.Subscribe, Manage: c.Manage, Server: c.Server, ExpiresIn: seconds(c.ExpiresIn)}
	check(json.Unmarshal(must(json.Marshal(c.Publish)), &options.Publish))
	return signer.Token(c.User, options)
}

func work(cl *client, c command) {
	options := &tidings.WorkOptions{Start: start(c), AckWait: seconds(c.AckWait), RetryDelay: seconds(c.RetryDelay)}
	options.TimeLimit = seconds(c.TimeLimit)
	// In the commands, 0 is a value. In the options, it selects the default.
	for option, value := range map[*int]*int{&options.Attempts: c.Attempts, &options.Concurrency: c.Concurrency} {
		if value != nil {
			if *option = *value; *value == 0 {
				*option = -1
			}
		}
	}
	handler := func(ctx context.Context, job tidings.Job) error {
		request := object{"topic": job.Topic, "position": job.Position, "attempt": job.Attempt, "text": string(job.Data)}
		status, body, err := fetch(context.WithoutCancel(ctx), http.MethodPost, c.URL, must(json.Marshal(request)))
		switch {
		case body == "hang":
			<-ctx.Done()
			return ctx.Err()
		case err != nil || status == http.StatusOK:
			return err
		case status == http.StatusUnprocessableEntity:
			return tidings.DeadLetter(errors.New(body))
		}
		return errors.New(body)
	}
	ctx, stop := context.WithCancel(ctx)
	w := &worker{stop: stop, done: make(chan struct{})}
	named.Store(c.Name, w)
	go func() {
		defer close(w.done)
		w.err = cl.Work(ctx, c.Group, c.Filter, handler, options)
	}()
}

func fetch(ctx context.Context, method, url string, body []byte) (int, string, error) {
	response, err := http.DefaultClient.Do(must(http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))))
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return response.StatusCode, string(text), err
}

func seconds(value float64) time.Duration { return time.Duration(value * float64(time.Second)) }

func orNil(text string) any {
	if text == "" {
		return nil
	}
	return text
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
