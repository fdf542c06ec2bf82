package nft

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// Statement is a part of a rule: a match or an action.
type Statement interface {
	text() string
	compile(*program) // appends expressions
}

func (r Rule) String() string {
	parts := make([]string, len(r))
	for i, s := range r {
		parts[i] = s.text()
	}
	return strings.Join(parts, " ")
}

// Field is a property of a packet that rules can match.
type Field uint8

// The fields.
const (
	SourceAddr Field = iota + 1
	DestinationAddr
	L4Proto
	SourcePort
	DestinationPort
	InputLink
	OutputLink
	PacketMark
	// randomIndex is a random number below the N of Random; see Random.
	randomIndex
	clientHash // see ClientHash
)

// Operand is a field, possibly with a parameter.
type Operand struct {
	Field Field
	N     uint32
}

// Random returns an operand that is a random number below n, chosen for each packet.
func Random(n int) Operand { return Operand{Field: randomIndex, N: uint32(n)} }

// Fields returns operands without parameters.
func Fields(fields ...Field) []Operand {
	ops := make([]Operand, len(fields))
	for i, f := range fields {
		ops[i] = Operand{Field: f}
	}
	return ops
}

func (o Operand) typ(f Family) Type {
	switch o.Field {
	case SourceAddr, DestinationAddr:
		return f.AddrType()
	case L4Proto:
		return TypeProto
	case SourcePort, DestinationPort:
		return TypePort
	case InputLink, OutputLink:
		return TypeIfName
	}
	return TypeMark
}

func (o Operand) text() string {
	switch o.Field {
	case SourceAddr:
		return "ip saddr"
	case DestinationAddr:
		return "ip daddr"
	case L4Proto:
		return "meta l4proto"
	case SourcePort:
		return "th sport"
	case DestinationPort:
		return "th dport"
	case InputLink:
		return "iifname"
	case OutputLink:
		return "oifname"
	case PacketMark:
		return "meta mark"
	case clientHash:
		return "jhash ip saddr . th sport mod " + strconv.Itoa(int(o.N))
	case randomIndex:
		return "numgen random mod " + strconv.Itoa(int(o.N))
	}
	return fmt.Sprintf("field(%d)", o.Field)
}

func operandsText(ops []Operand) string {
	parts := make([]string, len(ops))
	for i, o := range ops {
		parts[i] = o.text()
	}
	return strings.Join(parts, " . ")
}

// Is matches packets whose field has the value.
func Is(f Field, value Data) Statement { return compare{f, value, false} }

// IsNot matches packets whose field has another value.
func IsNot(f Field, value Data) Statement { return compare{f, value, true} }

// Within matches packets whose address is in the prefix.
func Within(f Field, p netip.Prefix) Statement { return within{f, p, false} }

// Outside matches packets whose address is not in the prefix.
func Outside(f Field, p netip.Prefix) Statement { return within{f, p, true} }

// Between matches packets whose port is in a range, with both ends.
func Between(f Field, first, last uint16) Statement { return between{f, first, last} }

// LinkLike matches packets whose link has a name that begins with prefix.
func LinkLike(f Field, prefix string) Statement { return linkLike{f, prefix} }

// In matches packets whose concatenated operands are in a set.
func In(set string, ops ...Operand) Statement { return member{set, ops, false} }

// NotIn matches packets whose concatenated operands are not in a set.
func NotIn(set string, ops ...Operand) Statement { return member{set, ops, true} }

// ToLocal matches packets to an address of this host.
func ToLocal() Statement { return toLocal{} }

// FromLocal matches packets from an address of this host.
func FromLocal() Statement { return fromLocal{} }

// ICMPType matches ICMP packets whose type is in a range, with both ends.
func ICMPType(first, last uint8) Statement { return icmpType{first, last} }

// WithoutDSCP matches packets that have another differentiated services code point (RFC 2474).
func WithoutDSCP(value uint8) Statement { return withoutDSCP{value} }

// SourceElsewhere matches packets whose source address is not routed through the link on which
// they arrived.
func SourceElsewhere() Statement { return sourceElsewhere{} }

// Translated matches packets of connections whose destination was translated.
func Translated() Statement { return translated{} }

// Masqueraded matches the client's packets of connections whose source was translated.
func Masqueraded() Statement { return masqueraded{} }

// OriginallyOutside matches packets of connections whose first packet, before its destination was
// translated, was not sent to the prefix.
func OriginallyOutside(p netip.Prefix) Statement { return originallyOutside{p} }

// Established matches packets of connections that have been answered, and packets that relate to
// them, such as ICMP errors.
func Established() Statement { return established{} }

// HasMark matches packets whose mark has one of the bits set.
func HasMark(bits uint32) Statement { return hasMark{bits} }

// AddMark sets bits in the packet's mark.
func AddMark(bits uint32) Statement { return addMark{bits} }

// ClearMark clears bits in the packet's mark.
func ClearMark(bits uint32) Statement { return clearMark{bits} }

// Do ends the rule with a verdict.
func Do(v Verdict) Statement { return act{v} }

// VerdictMap ends the rule with the verdict in a map for the operands. If the map has no such
// entry, the next rule is evaluated.
func VerdictMap(set string, ops ...Operand) Statement { return verdictMap{set, ops} }

// TranslateTo changes the destination to the address and port in a map for the operands. If the
// map has no such entry, the next rule is evaluated.
func TranslateTo(set string, ops ...Operand) Statement { return translateTo{set, ops} }

// Remember adds an entry for the operands ops to the dynamic map set, unless there is one. Its
// value is looked up in the map choices with choiceOps. The entry expires when no packet has
// reached this statement for the timeout.
func Remember(set string, ops []Operand, timeout time.Duration, choices string, choiceOps []Operand) Statement {
	return remember{set, ops, timeout, choices, choiceOps}
}

// Masquerade changes the source address to an address of the outgoing link.
func Masquerade() Statement { return masquerade{} }

// RejectTCP answers a TCP packet with a reset.
func RejectTCP() Statement { return reject{tcp: true} }

// RejectICMP answers with ICMP port unreachable.
func RejectICMP() Statement { return reject{} }

type (
	compare struct {
		field Field
		value Data
		not   bool
	}
	within struct {
		field  Field
		prefix netip.Prefix
		not    bool
	}
	between struct {
		field       Field
		first, last uint16
	}
	linkLike struct {
		field  Field
		prefix string
	}
	member struct {
		set string
		ops []Operand
		not bool
	}
	toLocal         struct{}
	fromLocal       struct{}
	icmpType        struct{ first, last uint8 }
	withoutDSCP     struct{ value uint8 }
	sourceElsewhere struct{}
	translated      struct{}
	masqueraded     struct{}
	established     struct{}
	hasMark         struct{ bits uint32 }
	addMark         struct{ bits uint32 }
	clearMark       struct{ bits uint32 }
	act             struct{ verdict Verdict }
	verdictMap      struct {
		set string
		ops []Operand
	}
	translateTo struct {
		set string
		ops []Operand
	}
	remember struct {
		set       string
		ops       []Operand
		timeout   time.Duration
		choices   string
		choiceOps []Operand
	}
	masquerade        struct{}
	reject            struct{ tcp bool }
	originallyOutside struct{ prefix netip.Prefix }
)

func not(b bool) string {
	if b {
		return " !="
	}
	return ""
}

func (s compare) text() string {
	o := Operand{Field: s.field}
	typ := o.typ(IPv4)
	if len(s.value) != typ.padded() {
		typ = o.typ(IPv6)
	}
	return o.text() + not(s.not) + " " + typ.text(s.value)
}

func (s within) text() string {
	return Operand{Field: s.field}.text() + not(s.not) + " " + s.prefix.String()
}

func (s between) text() string {
	return fmt.Sprintf("%s %d-%d", Operand{Field: s.field}.text(), s.first, s.last)
}

func (s linkLike) text() string {
	return Operand{Field: s.field}.text() + " " + strconv.Quote(s.prefix+"*")
}

func (s member) text() string          { return operandsText(s.ops) + not(s.not) + " @" + s.set }
func (s toLocal) text() string         { return "fib daddr type local" }
func (s fromLocal) text() string       { return "fib saddr type local" }
func (s icmpType) text() string        { return fmt.Sprintf("icmp type %d-%d", s.first, s.last) }
func (s withoutDSCP) text() string     { return fmt.Sprintf("ip dscp != %d", s.value) }
func (s sourceElsewhere) text() string { return "fib saddr . iif oif 0" }
func (s translated) text() string      { return "ct status dnat" }
func (s masqueraded) text() string     { return "ct status snat ct direction original" }
func (s established) text() string     { return "ct state established,related" }
func (s hasMark) text() string         { return fmt.Sprintf("meta mark & 0x%x != 0", s.bits) }
func (s addMark) text() string         { return fmt.Sprintf("meta mark set meta mark | 0x%x", s.bits) }
func (s clearMark) text() string       { return fmt.Sprintf("meta mark set meta mark & 0x%x", ^s.bits) }
func (s originallyOutside) text() string {
	return "ct original ip daddr != " + s.prefix.String()
}
func (s act) text() string        { return s.verdict.String() }
func (s verdictMap) text() string { return operandsText(s.ops) + " vmap @" + s.set }
func (s masquerade) text() string { return "masquerade fully-random" }

func (s translateTo) text() string {
	return "dnat ip to " + operandsText(s.ops) + " map @" + s.set
}

func (s remember) text() string {
	return fmt.Sprintf("update @%s { %s timeout %v : %s map @%s }",
		s.set, operandsText(s.ops), s.timeout, operandsText(s.choiceOps), s.choices)
}

func (s reject) text() string {
	if s.tcp {
		return "meta l4proto tcp reject with tcp reset"
	}
	return "reject with icmp port-unreachable"
}
