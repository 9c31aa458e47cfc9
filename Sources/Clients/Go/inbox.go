package tidings

import (
	"context"
	"slices"
	"sync"
)

// A subscription stops reading from its node when this much waits for the application. The node's log keeps the rest.
const (
	inboxItems = 1000
	inboxBytes = 4 << 20
)

// An item is a message or a gap.
type item struct {
	message *Message
	gap     *GapError
	cursor  string // of the subscription, once the application has taken the item
	size    int
}

// An inbox holds what a subscription has received, until the application takes it.
type inbox struct {
	mu     sync.Mutex
	items  []item
	kept   int // the number of items at the front that rewind leaves
	bytes  int
	cursor string // after the last item that was taken
	end    error  // follows the items

	filled, drained signal
}

// A signal wakes one goroutine, now or when one waits.
type signal chan struct{}

func (s signal) send() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func newInbox(cursor string) *inbox {
	return &inbox{cursor: cursor, filled: make(signal, 1), drained: make(signal, 1)}
}

func (b *inbox) put(items ...item) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, it := range items {
		b.items, b.bytes = append(b.items, it), b.bytes+it.size
	}
	b.filled.send()
}

// advance moves the cursor that follows everything in the inbox.
func (b *inbox) advance(cursor string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.items) == 0 {
		b.cursor = cursor
	} else {
		b.items[len(b.items)-1].cursor = cursor
	}
}

func (b *inbox) finish(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.end = err
	b.filled.send()
}

// keep protects the present items from rewind. No cursor leads back to the retained messages or the gap with which a
// stream has started.
func (b *inbox) keep() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.kept = len(b.items)
}

// rewind forgets all that a node can send again, and returns the cursor from which it does.
func (b *inbox) rewind() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.items = slices.Delete(b.items, b.kept, len(b.items))
	b.bytes, b.end = 0, nil
	cursor := b.cursor
	for _, it := range b.items {
		b.bytes, cursor = b.bytes+it.size, it.cursor
	}
	return cursor
}

// take returns the next item, or the error that follows the last one. Both are zero if the caller must wait for filled.
func (b *inbox) take() (item, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.items) > 1 || b.end != nil {
		b.filled.send() // Another goroutine may wait too.
	}
	if len(b.items) == 0 {
		return item{}, b.end
	}
	it := b.items[0]
	b.items[0] = item{}
	b.items, b.bytes, b.cursor = b.items[1:], b.bytes-it.size, it.cursor
	b.kept = max(b.kept-1, 0)
	b.drained.send()
	return it, nil
}

func (b *inbox) position() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cursor
}

func (b *inbox) holdsLessThan(items int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.items) < items && b.bytes < inboxBytes
}

// awaitRoom waits until fewer than this many items are left, and reports whether that has happened before ctx ended.
func (b *inbox) awaitRoom(ctx context.Context, items int) bool {
	for !b.holdsLessThan(items) {
		select {
		case <-b.drained:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
