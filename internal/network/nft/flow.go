package nft

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables/expr"
)

// ClientHash returns an operand that is a number below n. It depends only on the source address and port,
// and is the same on all machines.
func ClientHash(n int) Operand { return Operand{Field: clientHash, N: uint32(n)} }

// Opening matches the packets with which clients open TCP connections.
func Opening() Statement { return opening{} }

// Forget deletes the entry for the operands from a dynamic map of addresses.
func Forget(set string, ops ...Operand) Statement { return forget{set, ops} }

// CopyTo sends an unchanged copy of the packet to a neighbour.
func CopyTo(neighbour netip.Addr) Statement { return copyTo{neighbour} }

// CopyToMap is CopyTo with the address in a map for the operands. If the map has no such entry, the next
// rule is evaluated.
func CopyToMap(set string, ops ...Operand) Statement { return copyToMap{set, ops} }

type (
	opening struct{}
	forget  struct {
		set string
		ops []Operand
	}
	copyTo    struct{ neighbour netip.Addr }
	copyToMap struct {
		set string
		ops []Operand
	}
)

func (s opening) text() string   { return "tcp flags syn / syn,ack" }
func (s forget) text() string    { return fmt.Sprintf("delete @%s { %s }", s.set, operandsText(s.ops)) }
func (s copyTo) text() string    { return "dup to " + s.neighbour.String() }
func (s copyToMap) text() string { return "dup to " + operandsText(s.ops) + " map @" + s.set }

func (p *program) loadClientHash(reg, n uint32) {
	const scratch = words - 5 // room for an IPv6 address and a port
	end := p.load(scratch, Fields(SourceAddr, SourcePort)...)
	p.add(&expr.Hash{SourceRegister: register(scratch), DestRegister: reg, Length: uint32(4 * (end - scratch)), Modulus: n, Seed: 1})
}

func (s opening) compile(p *program) {
	const flags, syn, ack = 13, 0x02, 0x10
	compare{L4Proto, Proto(protoTCP), false}.compile(p)
	p.add(
		&expr.Payload{DestRegister: register(0), Base: expr.PayloadBaseTransportHeader, Offset: flags, Len: 1},
		&expr.Bitwise{SourceRegister: register(0), DestRegister: register(0), Len: 1, Mask: []byte{syn | ack}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: []byte{syn}},
	)
}

func (s forget) compile(p *program) {
	const opDelete = 2 // NFT_DYNSET_OP_DELETE, which requires a value and ignores it
	value := p.load(0, s.ops...)
	p.load(value, Operand{Field: SourceAddr})
	p.add(&expr.Dynset{SrcRegKey: register(0), SrcRegData: register(value), SetName: s.set, Operation: opDelete})
}

func (s copyTo) compile(p *program) {
	p.add(&expr.Immediate{Register: register(0), Data: s.neighbour.AsSlice()}, &expr.Dup{RegAddr: register(0)})
}

func (s copyToMap) compile(p *program) {
	p.load(0, s.ops...)
	p.add(
		&expr.Lookup{SourceRegister: register(0), SetName: s.set, DestRegister: register(0), IsDestRegSet: true},
		&expr.Dup{RegAddr: register(0)},
	)
}
