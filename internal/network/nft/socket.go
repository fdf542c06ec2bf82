package nft

import "github.com/google/nftables/expr"

// FromProcess matches the packets of sockets that belong to a process. It does not match the kernel's own sockets, or forwarded packets.
func FromProcess() Statement { return fromProcess{} }

// Untrack exempts a packet from connection tracking, and so from address translation. Use it at PriorityRaw.
func Untrack() Statement { return untrack{} }

type (
	fromProcess struct{}
	untrack     struct{}
)

func (s fromProcess) text() string { return "meta skuid >= 0" }
func (s untrack) text() string     { return "notrack" }

// compile relies on the load, which ends the rule unless the packet's socket has a file.
func (s fromProcess) compile(p *program) {
	p.add(
		&expr.Meta{Key: expr.MetaKeySKUID, Register: register(0)},
		&expr.Cmp{Op: expr.CmpOpGte, Register: register(0), Data: make([]byte, 4)},
	)
}

func (s untrack) compile(p *program) { p.add(&expr.Notrack{}) }
