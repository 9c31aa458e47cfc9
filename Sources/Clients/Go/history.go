package tidings

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"slices"
	"strconv"
)

// HistoryOptions select the messages of [Client.History].
type HistoryOptions struct {
	// Limit is the number of messages, 50 by default.
	Limit int
	// Before is the position of the oldest message that you have. Use it to scroll back.
	Before string
	// UpTo is the cursor with which a subscription to the topic has started, or that [Subscription.Add] has
	// returned. The history then ends exactly where that subscription begins.
	UpTo string
}

// History returns the newest messages of a topic, oldest first. A result with fewer messages than the limit has reached
// the beginning of what is stored. The options may be nil.
func (c *Client) History(ctx context.Context, topic string, options *HistoryOptions) ([]*Message, error) {
	o := orZero(options)
	limit := cmp.Or(o.Limit, 50)
	var messages []*Message
	// A page can end before the limit: it has a maximum size, and the end of a topic counts as a message.
	for {
		query := url.Values{"topic": {topic}, "limit": {strconv.Itoa(limit - len(messages))}}
		if o.Before != "" {
			query.Set("before", o.Before)
		} else if o.UpTo != "" {
			query.Set("upTo", o.UpTo)
		}
		page, before, err := c.historyPage(ctx, query)
		if errors.Is(err, ErrPositionGone) && len(messages) > 0 {
			break // Retention has passed between two pages.
		} else if err != nil {
			return nil, err
		}
		messages, o.Before = append(messages, page...), before
		if before == "" || len(messages) >= limit {
			break
		}
	}
	slices.Reverse(messages)
	return messages, nil
}

func (c *Client) historyPage(ctx context.Context, query url.Values) (messages []*Message, before string, err error) {
	err = c.do(ctx, request{path: "/v1/history?" + encodeQuery(query), topics: query["topic"]}, func(res *response) error {
		var page struct {
			Events []envelope
			Before string
		}
		if err := res.decode(&page); err != nil {
			return err
		}
		if page.Events == nil {
			return notANode(res.node)
		}
		messages, before = nil, page.Before
		for _, event := range page.Events {
			message, err := event.message()
			if err != nil {
				return err
			}
			if message.Type != "tidings.closed" {
				messages = append(messages, message)
			}
		}
		return nil
	})
	return messages, before, err
}
