package tidings

import (
	"slices"
	"sync"
)

// A subscription stops reading from its node when this much waits for the application. The node's log keeps the rest.
const (
	inboxItems = 1000
	inboxBytes = 4 << 20
)

// An item is a message, a gap, or the loss of a filter.
type item struct {
	message *Message
	gap     *GapError
	refusal *Error
	cursor  string // of the subscription, once the application has taken the item
	size    int
}

// at returns the item with its cursor.
func (it item) at(cursor string) item {
	if it.cursor = cursor; it.gap != nil {
		it.gap.Cursor = cursor
	} else {
		it.message.Cursor = cursor
	}
	return it
}

// narrowTo leaves only these filters in a gap, and reports whether the item concerns any of them.
func (it *item) narrowTo(filters []*filter) bool {
	if it.gap == nil {
		return anyMatches(filters, it.message.Topic)
	}
	names := namesOf(filters)
	it.gap.Topics = slices.DeleteFunc(it.gap.Topics, func(name string) bool { return !slices.Contains(names, name) })
	return len(it.gap.Topics) > 0
}

// An inbox holds what a subscription has received, until the application takes it.
type inbox struct {
	mu     sync.Mutex
	items  []item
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

func (b *inbox) put(it item) { b.putAll([]item{it}, it.cursor) }

// putAll also moves the cursor that follows everything in the inbox.
func (b *inbox) putAll(items []item, cursor string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, it := range items {
		b.items, b.bytes = append(b.items, it), b.bytes+it.size
		b.filled.send()
	}
	b.advance(cursor)
}

// advance expects the lock.
func (b *inbox) advance(cursor string) {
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

// purge discards items as if the application had taken them.
func (b *inbox) purge(isUnwanted func(*item) bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := b.items
	b.items = nil
	for _, it := range all {
		if isUnwanted(&it) {
			b.bytes -= it.size
			b.advance(it.cursor)
		} else {
			b.items = append(b.items, it)
		}
	}
	b.drained.send()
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
