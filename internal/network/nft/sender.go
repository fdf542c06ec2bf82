package nft

import (
	"encoding/binary"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// SenderIn matches packets that arrived in an Ethernet frame whose source is in a set of TypeMAC.
func SenderIn(set string) Statement { return sender{set, false} }

// SenderNotIn matches packets that arrived in an Ethernet frame whose source is not in a set of TypeMAC.
func SenderNotIn(set string) Statement { return sender{set, true} }

type sender struct {
	set string
	not bool
}

func (s sender) text() string { return "ether saddr" + not(s.not) + " @" + s.set }

func (s sender) compile(p *program) {
	p.add(
		&expr.Meta{Key: expr.MetaKeyIIFTYPE, Register: register(0)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: register(0), Data: binary.NativeEndian.AppendUint16(nil, unix.ARPHRD_ETHER)},
		&expr.Payload{DestRegister: register(0), Base: expr.PayloadBaseLLHeader, Offset: 6, Len: 6},
		&expr.Lookup{SourceRegister: register(0), SetName: s.set, Invert: s.not},
	)
}
