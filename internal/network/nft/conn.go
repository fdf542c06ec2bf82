package nft

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Conn commits changes to the kernel's nftables in one network namespace. It is safe for
// concurrent use; commits are serialized.
type Conn struct {
	ns string

	mu   sync.Mutex
	conn *nftables.Conn
	sock *netlink.Conn // conn's socket, for its deadline

	watched watched
}

const (
	// A transaction is one message to the kernel, so the socket's buffers must hold all of it, and an
	// acknowledgement of each part. The kernel does not reserve this memory.
	sendBuffer    = 64 << 20
	receiveBuffer = 64 << 20
	// maxWait limits a commit whose context has no deadline.
	maxWait = 30 * time.Second
	// chunk is how many elements are sent in one message of a transaction: the length of their
	// list is a 16-bit number. It is even, so that no range is split.
	chunk = 400
)

// Open opens a connection in the network namespace at path; an empty path means the caller's own.
func Open(path string) (*Conn, error) {
	c := &Conn{ns: path}
	return c, c.dial()
}

// path returns the path of the namespace.
func (c *Conn) path() string {
	if c.ns == "" {
		return "/proc/thread-self/ns/net"
	}
	return c.ns
}

func (c *Conn) dial() error {
	ns, err := os.OpenFile(c.path(), os.O_RDONLY, 0)
	if err != nil {
		return fmt.Errorf("open network namespace: %w", err)
	}
	defer ns.Close()
	c.conn, err = nftables.New(nftables.AsLasting(), nftables.WithNetNSFd(int(ns.Fd())),
		nftables.WithSockOptions(func(sock *netlink.Conn) error {
			c.sock = sock
			return errors.Join(sock.SetWriteBuffer(sendBuffer), sock.SetReadBuffer(receiveBuffer))
		}))
	if err != nil {
		return fmt.Errorf("open nftables in %s: %w", c.path(), err)
	}
	return c.watched.addPort(c.sock)
}

// Close closes the connection. Tables stay.
func (c *Conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conn.CloseLasting()
}

// Commit applies all changes in one transaction, or none of them.
func (c *Conn) Commit(ctx context.Context, changes Changes) error {
	if changes.Empty() {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return err
	}
	if changes.Replace {
		c.watched.clearModified(changes.Family, changes.Table)
	}
	b := batch{conn: c.conn, table: &nftables.Table{Name: changes.Table, Family: nftables.TableFamily(changes.Family)}}
	err := b.fill(&changes)
	if err == nil {
		err = c.conn.Flush()
	}
	if changes.Remove && errors.Is(err, unix.EOPNOTSUPP) { // a kernel without IPv6 has no such table
		return c.redial()
	}
	if err != nil {
		return errors.Join(fmt.Errorf("commit to table %v %s: %w", changes.Family, changes.Table, err), c.redial())
	}
	return nil
}

// Intact reports whether a table exists and has chains or sets, and Watch has seen no other
// program change it since it was last replaced.
func (c *Conn) Intact(ctx context.Context, family Family, table string) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return false, err
	}
	t, err := c.conn.ListTableOfFamily(table, nftables.TableFamily(family))
	if errors.Is(err, unix.ENOENT) {
		return false, nil
	} else if err != nil {
		return false, errors.Join(fmt.Errorf("look for table %v %s: %w", family, table, err), c.redial())
	}
	return t.Use > 0 && !c.watched.isModified(family, table), nil
}

// Elements returns the keys and values of a set's elements in the kernel, without verdicts.
func (c *Conn) Elements(ctx context.Context, family Family, table string, set *Set) ([]Element, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return nil, err
	}
	b := batch{conn: c.conn, table: &nftables.Table{Name: table, Family: nftables.TableFamily(family)}}
	list, err := b.list(set)
	if err != nil {
		return nil, errors.Join(err, c.redial())
	}
	return list, nil
}

// list returns the elements of a set, without verdicts.
func (b *batch) list(set *Set) ([]Element, error) {
	found, err := b.conn.GetSetElements(b.set(set))
	if err != nil {
		return nil, fmt.Errorf("list elements of %s: %w", set.Name, err)
	}
	out := make([]Element, len(found))
	for i, e := range found {
		out[i] = Element{Key: Data(e.Key), Value: Data(e.Val)}
	}
	return out, nil
}

// DropElements deletes the elements of a map for which drop returns true. It is meant for dynamic
// maps, whose elements only the kernel knows.
func (c *Conn) DropElements(ctx context.Context, family Family, table string, set *Set, drop func(Element) bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.deadline(ctx); err != nil {
		return err
	}
	b := batch{conn: c.conn, table: &nftables.Table{Name: table, Family: nftables.TableFamily(family)}}
	found, err := b.list(set)
	if err != nil {
		return errors.Join(err, c.redial())
	}
	const perTransaction = 256
	for chunk := range slices.Chunk(slices.DeleteFunc(found, func(e Element) bool { return !drop(e) }), perTransaction) {
		if err := b.dropElements(set, chunk); err != nil {
			return errors.Join(fmt.Errorf("delete elements of %s: %w", set.Name, err), c.redial())
		}
	}
	return nil
}

// dropElements deletes elements that may time out meanwhile. Such an element fails its whole transaction, whose halves are then
// tried separately.
func (b *batch) dropElements(set *Set, elements []Element) error {
	keys := make([]nftables.SetElement, len(elements))
	for i, e := range elements {
		keys[i].Key = []byte(e.Key)
	}
	if err := b.conn.SetDeleteElements(b.set(set), keys); err != nil {
		return err
	}
	if err := b.conn.Flush(); !errors.Is(err, unix.ENOENT) {
		return err
	}
	half := len(elements) / 2
	if half == 0 {
		return nil
	}
	if err := b.dropElements(set, elements[:half]); err != nil {
		return err
	}
	return b.dropElements(set, elements[half:])
}

func (c *Conn) deadline(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	d, ok := ctx.Deadline()
	if !ok {
		d = time.Now().Add(maxWait)
	}
	return c.sock.SetDeadline(d)
}

// redial replaces the connection after a failed transaction, because unread answers may be queued
// on the old one.
func (c *Conn) redial() error {
	_ = c.conn.CloseLasting() // the old connection is abandoned in any case
	return c.dial()
}

// batch converts Changes to the library's messages.
type batch struct {
	conn  *nftables.Conn
	table *nftables.Table
	ids   uint32
}

func (b *batch) fill(c *Changes) error {
	if c.Replace || c.Remove {
		b.conn.AddTable(b.table) // so that the deletion succeeds if there was no table
		b.conn.DelTable(b.table)
	}
	if c.Remove {
		return nil
	}
	b.conn.AddTable(b.table)
	for i := range c.AddSets {
		if err := b.conn.AddSet(b.newSet(&c.AddSets[i]), nil); err != nil {
			return fmt.Errorf("set %s: %w", c.AddSets[i].Name, err)
		}
	}
	for i := range c.AddChains {
		b.addChain(&c.AddChains[i])
	}
	for i := range c.AddChains {
		if err := b.addRules(&c.AddChains[i]); err != nil {
			return err
		}
	}
	for i := range c.SetRules {
		b.conn.FlushChain(&nftables.Chain{Table: b.table, Name: c.SetRules[i].Name})
		if err := b.addRules(&c.SetRules[i]); err != nil {
			return err
		}
	}
	return b.fillRest(c)
}

func (b *batch) fillRest(c *Changes) error {
	for _, e := range c.DelElements {
		if err := b.elements(e.Set, e.List, b.conn.SetDeleteElements); err != nil {
			return err
		}
	}
	for i := range c.AddSets {
		s := &c.AddSets[i]
		if err := b.elements(s, s.Elements, b.conn.SetAddElements); err != nil {
			return err
		}
	}
	for _, e := range c.AddElements {
		if err := b.elements(e.Set, e.List, b.conn.SetAddElements); err != nil {
			return err
		}
	}
	for _, name := range c.DelChains { // they may refer to each other
		b.conn.FlushChain(&nftables.Chain{Table: b.table, Name: name})
	}
	for _, name := range c.DelChains {
		b.conn.DelChain(&nftables.Chain{Table: b.table, Name: name})
	}
	for _, name := range c.DelSets {
		b.conn.DelSet(&nftables.Set{Table: b.table, Name: name})
	}
	return nil
}

func (b *batch) addChain(c *Chain) {
	ch := &nftables.Chain{Table: b.table, Name: c.Name}
	if c.Hook != nil {
		points := [...]*nftables.ChainHook{
			nftables.ChainHookPrerouting, nftables.ChainHookInput, nftables.ChainHookForward,
			nftables.ChainHookOutput, nftables.ChainHookPostrouting,
		}
		ch.Type = nftables.ChainType(c.Hook.Type)
		ch.Hooknum = points[c.Hook.At]
		ch.Priority = nftables.ChainPriorityRef(nftables.ChainPriority(c.Hook.Priority))
	}
	b.conn.AddChain(ch)
}

func (b *batch) addRules(c *Chain) error {
	for _, r := range c.Rules {
		exprs, err := compile(Family(b.table.Family), r)
		if err != nil {
			return fmt.Errorf("chain %s: %w", c.Name, err)
		}
		b.conn.AddRule(&nftables.Rule{Table: b.table, Chain: &nftables.Chain{Table: b.table, Name: c.Name}, Exprs: exprs})
	}
	return nil
}

// newSet assigns the set an ID within the transaction, which the kernel requires. The library's
// own IDs come from a counter that all connections share without a lock.
func (b *batch) newSet(s *Set) *nftables.Set {
	n := b.set(s)
	b.ids++
	n.ID = b.ids
	return n
}

func (b *batch) set(s *Set) *nftables.Set {
	n := &nftables.Set{
		Table: b.table, Name: s.Name, KeyType: typeOf(s.Key), Concatenation: len(s.Key) > 1,
		Timeout: s.Timeout, HasTimeout: s.Timeout > 0 || s.Dynamic, Dynamic: s.Dynamic, Interval: s.Ranges,
	}
	n.Size = s.Size
	if s.Dynamic {
		n.Size = s.size()
	}
	switch {
	case s.Verdicts:
		n.IsMap = true
		n.DataType = nftables.TypeVerdict
	case len(s.Value) > 0:
		n.IsMap = true
		n.DataType = typeOf(s.Value)
	}
	return n
}

func typeOf(types []Type) nftables.SetDatatype {
	list := make([]nftables.SetDatatype, len(types))
	for i, t := range types {
		switch t {
		case TypeAddr:
			list[i] = nftables.TypeIPAddr
		case TypeAddr6:
			list[i] = nftables.TypeIP6Addr
		case TypeProto:
			list[i] = nftables.TypeInetProto
		case TypePort:
			list[i] = nftables.TypeInetService
		case TypeMAC:
			list[i] = nftables.TypeEtherAddr
		case TypeIfName:
			list[i] = nftables.TypeIFName
		default:
			list[i] = nftables.TypeMark
		}
	}
	if len(list) == 1 {
		return list[0]
	}
	return nftables.MustConcatSetType(list...)
}

func (b *batch) elements(s *Set, list []Element, do func(*nftables.Set, []nftables.SetElement) error) error {
	for len(list) > 0 {
		n := min(len(list), chunk)
		part := make([]nftables.SetElement, n)
		for i, e := range list[:n] {
			if err := s.Validate(e); err != nil {
				return err
			}
			part[i] = nftables.SetElement{Key: exact(s.Key, e.Key), IntervalEnd: s.Ranges && i%2 == 1}
			switch {
			case s.Verdicts:
				part[i].VerdictData = verdictExpr(e.Verdict)
			case len(s.Value) > 0:
				part[i].Val = exact(s.Value, e.Value)
			}
		}
		if err := do(b.set(s), part); err != nil {
			return fmt.Errorf("elements of %s: %w", s.Name, err)
		}
		list = list[n:]
	}
	return nil
}

// Validate returns an error unless an element fits the types of the set.
func (s *Set) Validate(e Element) error {
	if len(s.Key) == 0 || len(s.Key) > 5 || len(s.Value) > 5 {
		return fmt.Errorf("set %s: keys and values have one to five components", s.Name)
	}
	if len(e.Key) != width(s.Key) {
		return fmt.Errorf("set %s: key has %d bytes, must have %d", s.Name, len(e.Key), width(s.Key))
	}
	if len(e.Value) != width(s.Value) {
		return fmt.Errorf("set %s: value has %d bytes, must have %d", s.Name, len(e.Value), width(s.Value))
	}
	return nil
}
