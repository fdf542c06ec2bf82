package certs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/libdns/libdns"
	"github.com/miekg/dns"
)

// rfc2136 is a libdns provider that changes TXT records by dynamic updates (RFC 2136), signed with TSIG (RFC 8945).
type rfc2136 struct {
	Server    string `json:"server"`
	KeyName   string `json:"key_name"`
	Algorithm string `json:"key_alg"`
	Key       string `json:"key"` // base64
}

func (p *rfc2136) AppendRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return p.update(ctx, zone, records, (*dns.Msg).Insert)
}

func (p *rfc2136) DeleteRecords(ctx context.Context, zone string, records []libdns.Record) ([]libdns.Record, error) {
	return p.update(ctx, zone, records, (*dns.Msg).Remove)
}

func (p *rfc2136) update(ctx context.Context, zone string, records []libdns.Record, op func(*dns.Msg, []dns.RR)) ([]libdns.Record, error) {
	if p.Server == "" || p.KeyName == "" || p.Key == "" {
		return nil, errors.New("provider rfc2136 needs the keys server, key_name and key")
	}
	msg := new(dns.Msg).SetUpdate(zone)
	for _, record := range records {
		rr := record.RR()
		header := dns.RR_Header{Name: libdns.AbsoluteName(rr.Name, zone), Rrtype: dns.TypeTXT, Ttl: uint32(rr.TTL.Seconds())}
		op(msg, []dns.RR{&dns.TXT{Hdr: header, Txt: []string{rr.Data}}})
	}
	keyName := dns.CanonicalName(p.KeyName)
	msg.SetTsig(keyName, dns.CanonicalName(cmp.Or(p.Algorithm, dns.HmacSHA256)), 300, time.Now().Unix())
	client := dns.Client{Net: "tcp", Timeout: 30 * time.Second, TsigSecret: map[string]string{keyName: p.Key}}
	answer, _, err := client.ExchangeContext(ctx, msg, net.JoinHostPort(splitPort(p.Server, "53")))
	if answer != nil && answer.Rcode != dns.RcodeSuccess { // a refusal of the key has no valid signature
		return nil, fmt.Errorf("%s answers %s; check key_name, key_alg, key, the node's clock, and that the key may update the zone",
			p.Server, dns.RcodeToString[answer.Rcode])
	}
	if err != nil {
		return nil, err
	}
	return records, nil
}
