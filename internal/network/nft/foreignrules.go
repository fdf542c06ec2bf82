package nft

import (
	"encoding/binary"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// foreignRules lists the rules of another program's chain. Expressions that Wherry does not read are nil. The library's GetRules
// fails for the whole chain if it cannot decode an expression, such as `ct original ip daddr`.
func (c *Conn) foreignRules(ch *nftables.Chain) ([]*nftables.Rule, error) {
	header := []byte{byte(ch.Table.Family), unix.NFNETLINK_V0, 0, 0}
	request := netlink.NewAttributeEncoder()
	request.String(unix.NFTA_RULE_TABLE, ch.Table.Name)
	request.String(unix.NFTA_RULE_CHAIN, ch.Name)
	names, err := request.Encode()
	if err != nil {
		return nil, err
	}
	messages, err := c.sock.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE, Flags: netlink.Request | netlink.Dump},
		Data:   append(header, names...),
	})
	if err != nil {
		return nil, err
	}
	var rules []*nftables.Rule
	for _, m := range messages {
		r, err := decodeRule(ch, m.Data[min(len(header), len(m.Data)):])
		if err != nil {
			return nil, err
		}
		rules = append(rules, r)
	}
	return rules, nil
}

func decodeRule(ch *nftables.Chain, data []byte) (*nftables.Rule, error) {
	ad, err := netlink.NewAttributeDecoder(data)
	if err != nil {
		return nil, err
	}
	ad.ByteOrder = binary.BigEndian
	r := &nftables.Rule{Table: ch.Table, Chain: ch}
	add := func(element *netlink.AttributeDecoder) error {
		r.Exprs = append(r.Exprs, decodeExpression(ch.Table.Family, element))
		return nil
	}
	for ad.Next() {
		switch ad.Type() {
		case unix.NFTA_RULE_HANDLE:
			r.Handle = ad.Uint64()
		case unix.NFTA_RULE_USERDATA:
			r.UserData = ad.Bytes()
		case unix.NFTA_RULE_EXPRESSIONS:
			ad.Nested(func(list *netlink.AttributeDecoder) error {
				for list.Next() {
					list.Nested(add)
				}
				return nil
			})
		}
	}
	return r, ad.Err()
}

func decodeExpression(family nftables.TableFamily, ad *netlink.AttributeDecoder) expr.Any {
	known := map[string]expr.Any{
		"bitwise":   &expr.Bitwise{},
		"cmp":       &expr.Cmp{},
		"counter":   &expr.Counter{},
		"immediate": &expr.Verdict{Kind: expr.VerdictContinue}, // a value that is no verdict leaves Kind as it is
		"log":       &expr.Log{},
		"match":     &expr.Match{},
		"meta":      &expr.Meta{},
		"objref":    &expr.Objref{},
		"reject":    &expr.Reject{},
	}
	var e expr.Any
	for ad.Next() {
		if ad.Type() == unix.NFTA_EXPR_NAME {
			e = known[ad.String()]
		} else if e == nil || expr.Unmarshal(byte(family), ad.Bytes(), e) != nil {
			return nil
		}
	}
	return e
}
