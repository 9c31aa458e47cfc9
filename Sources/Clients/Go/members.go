package tidings

import (
	"context"
	"encoding/json"
	"net/url"
	"time"
)

// Presence says who is online in a topic.
type Presence struct {
	// Count is the number of members.
	Count int
	// Members are the first 1,000 members, in the order of their IDs.
	Members []Member
}

// A Member is present in a topic, with one or several connections.
type Member struct {
	// ID is the member's name. With access control, that is the name of its user.
	ID string
	// Data is the JSON that the member has sent about itself, or nil. Nobody has verified it.
	Data json.RawMessage
	// Since is when the member entered the topic.
	Since time.Time
}

// Members returns who is present in a topic, without subscribing. It needs the permission "subscribe".
func (c *Client) Members(ctx context.Context, topic string) (Presence, error) {
	if hasWildcard(topic) {
		return Presence{}, errorf(ErrInvalidRequest, "%q is a filter. Pass one topic, such as rooms/7.", topic)
	}
	var presence Presence
	path := "/v1/presence?" + encodeQuery(url.Values{"topic": {topic}, "limit": {"1000"}})
	err := c.call(ctx, request{path: path, topics: []string{topic}}, &presence)
	return presence, err
}
