package tidings

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A Signer creates tokens and grants, as JWTs with HS256. Keep it on your servers: with its secret, anyone can sign in
// as anyone.
type Signer struct {
	key []byte
}

// NewSigner takes the content of the nodes' --jwt-secret-file. If that has several lines, the first one signs.
func NewSigner(secret []byte) (*Signer, error) {
	isLineEnd := func(r rune) bool { return r == '\r' || r == '\n' }
	// A node splits only text into lines.
	if !bytes.ContainsFunc(secret, func(r rune) bool { return isNotPrintable(r) && !isLineEnd(r) }) {
		secret = bytes.TrimLeftFunc(secret, isLineEnd)
		if end := bytes.IndexFunc(secret, isLineEnd); end >= 0 {
			secret = secret[:end]
		}
	}
	if len(secret) == 0 {
		return nil, errorf(ErrInvalidRequest, "The secret is empty. Pass the content of the node's --jwt-secret-file.")
	}
	return &Signer{key: bytes.Clone(secret)}, nil
}

// String keeps the secret out of logs.
func (Signer) String() string { return "tidings.Signer" }

// GoString keeps the secret out of the format %#v.
func (s Signer) GoString() string { return s.String() }

// TokenOptions says what a token allows, in addition to the nodes' rules. The lists contain topics or filters.
type TokenOptions struct {
	// Subscribe allows reading.
	Subscribe []string `json:"subscribe,omitempty"`
	// Publish allows publishing.
	Publish []string `json:"publish,omitempty"`
	// Manage allows publishing, closing and deleting topics, and removing messages.
	Manage []string `json:"manage,omitempty"`
	// Stamp makes the user the [Message.Sender] of what it publishes to these topics.
	Stamp []string `json:"stamp,omitempty"`
	// Server frees your backend from the limits of users. Never give it to a browser or an app.
	Server bool `json:"server,omitempty"`
	// Admin allows everything, including the control of the cluster.
	Admin bool `json:"admin,omitempty"`
	// ExpiresIn is ten minutes by default.
	ExpiresIn time.Duration `json:"-"`
	// Claims are added to the JWT, such as "iss" and "aud".
	Claims map[string]any `json:"-"`
}

// Token signs a token for a user. A backend needs a user name too, because its idempotency keys, consumers and groups
// belong to that name. The options may be nil.
func (s *Signer) Token(user string, options *TokenOptions) (string, error) {
	o := orZero(options)
	// An application that signs "users/NAME/#" would let the user "+" read the topics of all users.
	for _, filter := range slices.Concat(o.Subscribe, o.Publish, o.Manage, o.Stamp) {
		if strings.ContainsAny(user, "/+#") && strings.Contains(filter, user) {
			return "", errorf(ErrInvalidRequest, "The user name '%s' contains '/', '+' or '#', so the filter '%s' could match the topics of other users. Use an ID without these characters.", user, filter)
		}
	}
	return s.sign(user, o, cmp.Or(o.ExpiresIn, 10*time.Minute), o.Claims)
}

// TokenFunc returns a function for [Config.Token], with which a backend signs its own tokens.
func (s *Signer) TokenFunc(user string, options *TokenOptions) TokenFunc {
	return func(context.Context) (string, error) {
		token, err := s.Token(user, options)
		if err != nil {
			return "", fmt.Errorf("%w: %w", ErrAuthentication, err) // A retry would fail too.
		}
		return token, nil
	}
}

// GrantOptions are the options of [Signer.Grant].
type GrantOptions struct {
	// Publish also allows publishing to the topic.
	Publish bool
	// ExpiresIn is an hour by default. A node accepts a grant for at most a day.
	ExpiresIn time.Duration
	// Claims are added to the JWT, such as "iss" and "aud".
	Claims map[string]any
}

// Grant signs a grant, which lets one user read one topic and be present in it. An app sends it in addition to the
// user's token. The options may be nil.
func (s *Signer) Grant(user, topic string, options *GrantOptions) (string, error) {
	o := orZero(options)
	return s.sign(user, map[string]any{"topic": topic, "publish": o.Publish}, cmp.Or(o.ExpiresIn, time.Hour), o.Claims)
}

func (s *Signer) sign(user string, permissions any, life time.Duration, more map[string]any) (string, error) {
	if user == "" {
		return "", errorf(ErrInvalidRequest, "The user is missing. Pass the ID of the user who is logged in, or a name for your backend.")
	}
	now := time.Now()
	claims := map[string]any{"iat": now.Unix(), "exp": now.Add(life + time.Second - 1).Unix(), "jti": rand.Text(), "tidings": permissions}
	maps.Copy(claims, more)
	claims["sub"] = user
	payload, err := encode(claims)
	if err != nil {
		return "", err
	}
	text := base64.RawURLEncoding.EncodeToString
	signed := text([]byte(`{"alg":"HS256","typ":"JWT"}`)) + "." + text(payload)
	mac := hmac.New(sha256.New, s.key)
	mac.Write([]byte(signed))
	return signed + "." + text(mac.Sum(nil)), nil
}
