package tidings

import (
	"context"
	"net/http"
	"net/url"
)

// RemoveMessage removes one message for all readers, and needs the permission "manage" for the topic. Subscribers get
// an event of the type "tidings.removed".
//
// It returns false if the topic has no such message. That is also the result of a retry whose first response was lost.
func (c *Client) RemoveMessage(ctx context.Context, topic, position string) (bool, error) {
	path := "/v1/history?" + encodeQuery(url.Values{"topic": {topic}, "position": {position}})
	existed := false
	err := c.do(ctx, request{method: http.MethodDelete, path: path, acceptsNotFound: true}, func(res *response) error {
		res.close()
		existed = res.StatusCode != http.StatusNotFound
		return nil
	})
	return existed, err
}

// RemoveFromRoom revokes the grants that a user has for a topic, on all nodes. With "rooms/7/#", it also revokes those
// for the topics below. It needs the permissions "server", and "manage" for the topic.
//
// Make your application refuse new grants first, because the user's clients will ask for one.
func (c *Client) RemoveFromRoom(ctx context.Context, user, topic string) error {
	if topic == "" { // The same request without a topic would ban the user from everything.
		return errorf(ErrInvalidRequest, "The topic is missing. Pass that of the room, such as rooms/7.")
	}
	body := map[string]string{"user": user, "topic": topic}
	return c.call(ctx, request{path: "/v1/revocations", body: body}, &struct{}{})
}

// Disconnected is the result of [Client.Disconnect].
type Disconnected struct {
	// Count is the number of connections that were closed.
	Count int `json:"disconnected"`
	// MissingNodes did not respond. The user may still be connected to them.
	MissingNodes []string `json:"missing"`
}

// Disconnect closes a user's connections on all nodes, if they use topics that this client may manage. The user can
// connect again. It needs the permission "server".
func (c *Client) Disconnect(ctx context.Context, user string) (Disconnected, error) {
	var result Disconnected
	path := "/v1/clients?" + encodeQuery(url.Values{"user": {user}})
	err := c.call(ctx, request{method: http.MethodDelete, path: path}, &result)
	return result, err
}
