package tidings

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// A conflict means that the node works, so these pauses are much shorter than those after a failure.
const (
	firstConflictPause   = 10 * time.Millisecond
	longestConflictPause = time.Second
)

// An Edit is what the function of [Client.Update] wants to do with a value. The zero Edit is [Keep].
type Edit struct {
	payload *payload
	options PublishOptions
	clears  bool
}

// Keep leaves the value as it is, and writes nothing.
func Keep() Edit { return Edit{} }

// Clear removes the value, like [Client.Clear].
func Clear() Edit {
	return Edit{payload: &payload{}, options: PublishOptions{Type: clearedType}, clears: true}
}

// Set stores a new value, like [Client.Set]. The options may be nil. Their IfMatch and Key are ignored.
func Set(data []byte, options *PublishOptions) Edit { return setting(rawPayload(data), options) }

// SetJSON stores the JSON encoding of a value, like [Set].
func SetJSON(value any, options *PublishOptions) Edit { return setting(jsonPayload(value), options) }

func setting(p payload, options *PublishOptions) Edit {
	return Edit{payload: &p, options: *retaining(options)}
}

// Update changes the current value of a topic without overwriting another writer's change. It calls change with the
// value, or with nil if the topic has none, and writes the result only if the topic is still the same. The receipt is nil
// if there was nothing to write. If change returns an error, Update writes nothing, and returns that error.
//
// After a conflict, Update calls change again, so change should have no side effects. If the conflicts last for
// [Config.RetryFor], the error is [ErrConflict]. After other errors, check [Error.MaybeStored].
func (c *Client) Update(ctx context.Context, topic string, change func(current *Message) (Edit, error)) (*Receipt, error) {
	began := time.Now()
	for pause := firstConflictPause; ; pause = min(2*pause, longestConflictPause) {
		current, err := c.Get(ctx, topic)
		if err != nil {
			return nil, err
		}
		edit, err := change(current.Message)
		if err != nil || edit.payload == nil || edit.clears && current.Message == nil {
			return nil, err
		}
		// The queue resends this write with its key. So a lost response is no conflict, and change is not called again.
		edit.options.IfMatch, edit.options.Key = current.Version, ""
		receipt, err := c.enqueue(ctx, topic, *edit.payload, edit.options, true).Wait(context.Background())
		var failure *Error
		switch {
		case err == nil:
			return &receipt, nil
		case !errors.As(err, &failure) || failure.Kind != ErrConflict:
			return nil, err
		case time.Since(began) >= c.retryFor:
			failure.Detail = "Could not update " + topic + " within " + c.retryFor.String() +
				": other writers changed it first. Try again, or spread the writes over more topics."
			return nil, failure
		}
		sleep(ctx, rand.N(pause))
	}
}
