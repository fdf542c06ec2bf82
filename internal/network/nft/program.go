package nft

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// program collects the expressions of one rule. Registers are words of four bytes; a
// concatenation occupies consecutive ones.
type program struct {
	family Family
	exprs  []expr.Any
	err    error
}

const words = 16 // number of registers

// register returns the kernel's number of a word. The first one has its legacy number, which the
// nft program uses too.
func register(word int) uint32 {
	if word == 0 {
		return unix.NFT_REG_1
	}
	return uint32(unix.NFT_REG32_00 + word)
}

func (p *program) add(e ...expr.Any) { p.exprs = append(p.exprs, e...) }

func (p *program) fail(format string, args ...any) {
	if p.err == nil {
		p.err = fmt.Errorf(format, args...)
	}
}

func compile(family Family, r Rule) ([]expr.Any, error) {
	p := program{family: family}
	for _, s := range r {
		s.compile(&p)
	}
	if p.err != nil {
		return nil, fmt.Errorf("rule %q: %w", r.String(), p.err)
	}
	return p.exprs, nil
}

// load loads operands into consecutive registers starting at word, and returns the next free
// word.
func (p *program) load(word int, ops ...Operand) int {
	for _, o := range ops {
		p.loadOne(register(word), o)
		word += o.typ(p.family).padded() / 4
	}
	if word > words {
		p.fail("the rule needs %d registers, more than nftables has", word)
	}
	return word
}

func (p *program) loadOne(reg uint32, o Operand) {
	switch o.Field {
	case SourceAddr:
		p.loadAddr(reg, 12, 8)
	case DestinationAddr:
		p.loadAddr(reg, 16, 24)
	case L4Proto:
		p.add(&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: reg})
	case SourcePort:
		p.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 0, Len: 2})
	case DestinationPort:
		p.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseTransportHeader, Offset: 2, Len: 2})
	case InputLink:
		p.add(&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg})
	case OutputLink:
		p.add(&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: reg})
	case PacketMark:
		p.add(&expr.Meta{Key: expr.MetaKeyMARK, Register: reg})
	case clientHash:
		p.loadClientHash(reg, o.N)
	case randomIndex:
		p.add(&expr.Numgen{Register: reg, Modulus: o.N, Type: unix.NFT_NG_RANDOM})
	default:
		p.fail("unknown field %d", o.Field)
	}
}

// loadAddr loads the address that has these offsets in the headers of IPv4 and IPv6.
func (p *program) loadAddr(reg, offset4, offset6 uint32) {
	switch p.family {
	case IPv4:
		p.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: offset4, Len: 4})
	case IPv6:
		p.add(&expr.Payload{DestRegister: reg, Base: expr.PayloadBaseNetworkHeader, Offset: offset6, Len: 16})
	default:
		p.fail("addresses are built for ip and ip6 tables only, not %v", p.family)
	}
}

func op(not bool) expr.CmpOp {
	if not {
		return expr.CmpOpNeq
	}
	return expr.CmpOpEq
}

func (s compare) compile(p *program) {
	o := Operand{Field: s.field}
	p.load(0, o)
	if len(s.value) != o.typ(p.family).padded() {
		p.fail("value of %d bytes", len(s.value))
		return
	}
	p.add(&expr.Cmp{Op: op(s.not), Register: register(0), Data: exact([]Type{o.typ(p.family)}, s.value)})
}

func (s within) compile(p *program) {
	p.load(0, Operand{Field: s.field})
	p.comparePrefix(s.prefix, s.not)
}

// comparePrefix compares the loaded address with a prefix.
func (p *program) comparePrefix(prefix netip.Prefix, not bool) {
	addr := prefix.Masked().Addr()
	if !p.family.Has(addr) {
		p.fail("%v is not a prefix of the family %v", prefix, p.family)
		return
	}
	if bits := addr.BitLen(); prefix.Bits() < bits {
		p.add(&expr.Bitwise{
			SourceRegister: register(0), DestRegister: register(0), Len: uint32(bits / 8),
			Mask: net.CIDRMask(prefix.Bits(), bits), Xor: make([]byte, bits/8),
		})
	}
	p.add(&expr.Cmp{Op: op(not), Register: register(0), Data: addr.AsSlice()})
}

func (s originallyOutside) compile(p *program) {
	p.add(&expr.Ct{Key: expr.CtKeyDST, Register: register(0)}) // of the original direction
	p.comparePrefix(s.prefix, true)
}

func (s between) compile(p *program) {
	p.load(0, Operand{Field: s.field})
	p.add(&expr.Range{
		Op: expr.CmpOpEq, Register: register(0),
		FromData: binary.BigEndian.AppendUint16(nil, s.first), ToData: binary.BigEndian.AppendUint16(nil, s.last),
	})
}

func (s linkLike) compile(p *program) {
	p.load(0, Operand{Field: s.field})
	p.add(&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: []byte(s.prefix)})
}

func (s member) compile(p *program) {
	p.load(0, s.ops...)
	p.add(&expr.Lookup{SourceRegister: register(0), SetName: s.set, Invert: s.not})
}

func (s icmpType) compile(p *program) {
	compare{L4Proto, p.family.ICMP(), false}.compile(p)
	p.add(
		&expr.Payload{DestRegister: register(0), Base: expr.PayloadBaseTransportHeader, Len: 1},
		&expr.Range{Op: expr.CmpOpEq, Register: register(0), FromData: []byte{s.first}, ToData: []byte{s.last}},
	)
}

func (s withoutDSCP) compile(p *program) {
	shift := 2 // the position of the six bits in the header's first two bytes
	if p.family == IPv6 {
		shift = 6
	}
	inHeader := func(bits uint8) []byte { return binary.BigEndian.AppendUint16(nil, uint16(bits)<<shift) }
	p.add(
		&expr.Payload{DestRegister: register(0), Base: expr.PayloadBaseNetworkHeader, Len: 2},
		&expr.Bitwise{SourceRegister: register(0), DestRegister: register(0), Len: 2, Mask: inHeader(0b111111), Xor: make([]byte, 2)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: register(0), Data: inHeader(s.value)},
	)
}

func (s toLocal) compile(p *program) { p.isLocal(DestinationAddr) }

func (s fromLocal) compile(p *program) { p.isLocal(SourceAddr) }

func (p *program) isLocal(f Field) {
	p.add(
		&expr.Fib{Register: register(0), ResultADDRTYPE: true, FlagDADDR: f == DestinationAddr, FlagSADDR: f == SourceAddr},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: binary.NativeEndian.AppendUint32(nil, unix.RTN_LOCAL)},
	)
}

func (s sourceElsewhere) compile(p *program) {
	p.add(
		&expr.Fib{Register: register(0), ResultOIF: true, FlagSADDR: true, FlagIIF: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: make([]byte, 4)},
	)
}

// ctStatusSNAT and ctStatusDNAT are IPS_SRC_NAT and IPS_DST_NAT of the kernel's nf_conntrack_common.h.
const (
	ctStatusSNAT = 1 << 4
	ctStatusDNAT = 1 << 5
)

func (s translated) compile(p *program) {
	p.add(&expr.Ct{Key: expr.CtKeySTATUS, Register: register(0)})
	p.maskNotZero(ctStatusDNAT)
}

// ctOriginal is the kernel's IP_CT_DIR_ORIGINAL.
const ctOriginal = 0

func (s masqueraded) compile(p *program) {
	p.add(&expr.Ct{Key: expr.CtKeySTATUS, Register: register(0)})
	p.maskNotZero(ctStatusSNAT)
	p.add(
		&expr.Ct{Key: expr.CtKeyDIRECTION, Register: register(0)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: []byte{ctOriginal}},
	)
}

// ctEstablished and ctRelated are the bits of the kernel's NF_CT_STATE_BIT for IP_CT_ESTABLISHED and
// IP_CT_RELATED.
const (
	ctEstablished = 1 << 1
	ctRelated     = 1 << 2
)

func (s established) compile(p *program) {
	p.add(&expr.Ct{Key: expr.CtKeySTATE, Register: register(0)})
	p.maskNotZero(ctEstablished | ctRelated)
}

func (s hasMark) compile(p *program) {
	p.load(0, Operand{Field: PacketMark})
	p.maskNotZero(s.bits)
}

func (p *program) maskNotZero(bits uint32) {
	p.add(
		&expr.Bitwise{
			SourceRegister: register(0), DestRegister: register(0), Len: 4,
			Mask: binary.NativeEndian.AppendUint32(nil, bits), Xor: make([]byte, 4),
		},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: register(0), Data: make([]byte, 4)},
	)
}

func (s addMark) compile(p *program) { p.changeMark(s.bits, s.bits) }

func (s clearMark) compile(p *program) { p.changeMark(s.bits, 0) }

// changeMark clears the bits of clear in the packet's mark, and then sets the bits of set.
func (p *program) changeMark(clear, set uint32) {
	p.load(0, Operand{Field: PacketMark})
	p.add(
		&expr.Bitwise{
			SourceRegister: register(0), DestRegister: register(0), Len: 4,
			Mask: binary.NativeEndian.AppendUint32(nil, ^clear), Xor: binary.NativeEndian.AppendUint32(nil, set),
		},
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: register(0)},
	)
}

func (s act) compile(p *program) { p.add(verdictExpr(s.verdict)) }

func verdictExpr(v Verdict) *expr.Verdict {
	kinds := map[Action]expr.VerdictKind{
		Accept: expr.VerdictAccept, Drop: expr.VerdictDrop, Return: expr.VerdictReturn,
		Jump: expr.VerdictJump, GoTo: expr.VerdictGoto,
	}
	return &expr.Verdict{Kind: kinds[v.Action], Chain: v.Chain}
}

func (s verdictMap) compile(p *program) {
	p.load(0, s.ops...)
	p.add(&expr.Lookup{SourceRegister: register(0), SetName: s.set, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true})
}

func (s translateTo) compile(p *program) {
	p.load(0, s.ops...)
	p.add(
		&expr.Lookup{SourceRegister: register(0), SetName: s.set, DestRegister: register(0), IsDestRegSet: true},
		&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(p.family), RegAddrMin: register(0),
			RegProtoMin: register(p.family.AddrType().padded() / 4)},
	)
}

// compile hides the lookup from the nft program, which aborts while listing a rule if the value of an update comes from a map
// (version 1.0.6). nft tracks only the register at which each result begins. So the registers of the value are first loaded with
// the packet's destination, which nft then lists, and overwritten by copies that begin at other registers.
func (s remember) compile(p *program) {
	const value, key, found = 1, 6, 11 // a value has at most five words, and a key ten
	// The lookup comes first: with IPv6, the registers cannot hold both keys.
	p.load(0, s.choiceOps...)
	p.add(
		&expr.Immediate{Register: register(found - 1), Data: make([]byte, 12)},
		&expr.Immediate{Register: register(found + 2), Data: make([]byte, 12)},
		&expr.Lookup{SourceRegister: register(0), SetName: s.choices, DestRegister: register(found), IsDestRegSet: true},
	)
	p.load(value, Fields(DestinationAddr, DestinationPort)...)
	p.copyWords(value-1, found-1, 4)
	if p.family == IPv6 {
		p.copyWords(value+2, found+2, 3)
	}
	p.load(key, s.ops...)
	p.add(&expr.Dynset{
		SrcRegKey: register(key), SrcRegData: register(value), SetName: s.set,
		Operation: unix.NFT_DYNSET_OP_UPDATE, Timeout: s.timeout,
	})
}

// copyWords copies at most four words.
func (p *program) copyWords(to, from, n int) {
	p.add(&expr.Bitwise{
		SourceRegister: register(from), DestRegister: register(to), Len: uint32(4 * n),
		Mask: bytes.Repeat([]byte{0xff}, 4*n), Xor: make([]byte, 4*n),
	})
}

func (s masquerade) compile(p *program) { p.add(&expr.Masq{FullyRandom: true}) }

const (
	icmpPortUnreachable  = 3
	icmp6PortUnreachable = 4
	protoTCP             = 6
)

func (s reject) compile(p *program) {
	if !s.tcp {
		code := uint8(icmpPortUnreachable)
		if p.family == IPv6 {
			code = icmp6PortUnreachable
		}
		p.add(&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: code})
		return
	}
	compare{L4Proto, Proto(protoTCP), false}.compile(p)
	p.add(&expr.Reject{Type: unix.NFT_REJECT_TCP_RST})
}
