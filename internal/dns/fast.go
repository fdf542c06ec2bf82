package dns

import (
	"encoding/binary"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// Sizes and flags of the wire format (RFC 1035, 4.1.1, and RFC 6891).
const (
	headerSize = 12
	optSize    = 11 // without options
	maxName    = 255
	maxLabel   = 63

	flagQR, flagAA, flagRD = 1 << 15, 1 << 10, 1 << 8
	flagRA, flagAD, flagCD = 1 << 7, 1 << 5, 1 << 4
	flagDO                 = 1 << 15 // in the OPT record
)

// fastConn answers the common queries itself. Its only reader, the library's server, gets all other
// queries.
type fastConn struct {
	*net.UDPConn
	server *Server
	reply  [maxUDP]byte
}

// ReadFrom returns the next datagram that the fast path does not answer.
func (c *fastConn) ReadFrom(b []byte) (int, net.Addr, error) {
	for {
		n, from, err := c.ReadFromUDPAddrPort(b)
		if err != nil {
			return 0, nil, err
		}
		began := time.Now()
		reply := c.server.fastReply(c.reply[:0], b[:n])
		if reply == nil {
			return n, net.UDPAddrFromAddrPort(from), nil
		}
		c.server.cfg.Metrics.observe(fastAnswered(began, from.Addr(), b[:n], reply))
		_, _ = c.WriteToUDPAddrPort(reply, from) // the client may have gone
	}
}

// fastAnswered describes a query that the fast path has answered. The query ends with its question, or with an OPT record.
func fastAnswered(began time.Time, from netip.Addr, msg, reply []byte) answered {
	e := answered{began: began, from: from, rcode: int(reply[3] & 0xf), in: len(msg), out: len(reply)}
	end := len(msg)
	if edns := msg[headerSize-1] == 1; edns {
		end -= optSize
		e.dnssec = binary.BigEndian.Uint16(msg[end+7:])&flagDO != 0
	}
	e.qtype = binary.BigEndian.Uint16(msg[end-4:])
	return e
}

// query is a standard query of type A or AAAA.
type query struct {
	id, flags, qtype uint16
	name             string // in lower case, with a dot before each label and at the end
	question         []byte // in wire format
	edns             bool
	ednsFlags        uint16
	limit            int // on the size of the reply
}

// parse reports whether msg is a plain A or AAAA query that the fast path can answer.
func (q *query) parse(msg []byte) bool {
	if len(msg) < headerSize {
		return false
	}
	word := func(at int) uint16 { return binary.BigEndian.Uint16(msg[at:]) }
	q.id = word(0)
	q.flags = word(2)
	q.name = parseName(msg[headerSize:])
	end := headerSize + len(q.name) + 4
	plainQuery := q.flags&^(flagRD|flagAD|flagCD) == 0
	oneQuestion := word(4) == 1 && word(6) == 0 && word(8) == 0 // and no answer or authority records
	fullQuestion := q.name != "" && len(msg) >= end
	if !plainQuery || !oneQuestion || !fullQuestion {
		return false
	}
	q.question = msg[headerSize:end]
	q.qtype = word(end - 4)
	q.limit = dns.MinMsgSize
	if !isAddressType(q.qtype) || word(end-2) != dns.ClassINET {
		return false
	}
	additional := word(10)
	if additional == 0 {
		return len(msg) == end
	}
	// The only additional record must be an OPT record of version 0, without options.
	if additional != 1 || len(msg) != end+optSize {
		return false
	}
	isOPT := msg[end] == 0 && word(end+1) == dns.TypeOPT // its name is the root
	version0 := word(end+5) == 0                         // and no extended rcode
	noOptions := word(end+9) == 0
	if !isOPT || !version0 || !noOptions {
		return false
	}
	q.edns = true
	q.ednsFlags = word(end + 7)
	q.limit = min(max(q.limit, int(word(end+3))), maxUDP)
	return true
}

// parseName returns the name at the beginning of b in lower case, with a dot in place of each length
// byte. It returns "" unless the name is uncompressed and has only letters, digits, - and _.
func parseName(b []byte) string {
	var name [maxName]byte
	next := 0 // the position of the next length byte
	for i, c := range b[:min(len(b), maxName)] {
		switch {
		case i == next && c > maxLabel:
			return ""
		case i == next:
			name[i] = '.'
			next = i + 1 + int(c)
			if c == 0 {
				return string(name[:next])
			}
		case 'A' <= c && c <= 'Z':
			name[i] = c - 'A' + 'a'
		case 'a' <= c && c <= 'z', '0' <= c && c <= '9', c == '-', c == '_':
			name[i] = c
		default:
			return ""
		}
	}
	return ""
}

// fastReply writes the reply to msg into the empty buffer b. It returns nil if msg needs the slow
// path.
func (s *Server) fastReply(b, msg []byte) []byte {
	var q query
	c := s.current.Load()
	if c == nil || !q.parse(msg) {
		return nil
	}
	below, ok := strings.CutSuffix(q.name, s.suffix)
	if !ok {
		return nil
	}
	all, exists, ok := c.records.lookup(below)
	if !exists && c.records.hasAlias(below) {
		return nil
	}
	records, size := all.ofType(q.qtype)
	if !ok || len(msg)+len(records) > q.limit { // a reply with the SOA record always fits
		return nil
	}
	flags := flagQR | flagAA | q.flags&(flagRD|flagCD)
	if s.forward.available() {
		flags |= flagRA
	}
	if !exists {
		flags |= dns.RcodeNameError
	}
	count := len(records) / size
	ttl := uint32(s.cfg.TTL.Seconds())
	b = appendWords(b, q.id, flags, 1, uint16(count), oneIf(count == 0), oneIf(q.edns))
	b = append(b, q.question...)
	if count == 0 {
		b = appendSOA(b, pointer|uint16(headerSize+len(below)), c.serial, ttl)
	} else {
		first := s.nextTurn() % count * size
		b = append(append(b, records[first:]...), records[:first]...)
		for at := len(b) - len(records); at < len(b); at += size {
			binary.BigEndian.PutUint32(b[at+ttlAt:], ttl)
		}
	}
	if q.edns {
		b = appendWords(append(b, 0), dns.TypeOPT, ednsUDP, 0, q.ednsFlags&flagDO, 0)
	}
	return b
}

// lookup returns the address records of a name below the domain, such as ".web.default.svc". ok is
// false if the name needs the slow path.
func (r *Records) lookup(name string) (records packed, exists, ok bool) {
	name, top := cutLast(name)
	switch top {
	case "svc":
	case "", "pod", "dns", "dns-version": // the domain itself and its other subtrees
		return "", false, false
	default:
		return "", false, true
	}
	name, namespace := cutLast(name)
	if name == "" {
		return "", namespace == "" || r.hasNamespace(namespace), true
	}
	name, label := cutLast(name)
	s := r.service(namespace, label)
	switch {
	case s == nil:
		return "", false, true
	case s.private || s.externalName != "" || strings.Contains(name, "._"):
		return "", false, false
	case name == "":
		return s.addresses, s.exists(), true
	}
	name, label = cutLast(name)
	if name == "" {
		records = s.host(label)
	}
	return records, records != "", true
}

// cutLast removes the last label, and the dot before it, from a name.
func cutLast(name string) (rest, label string) {
	i := strings.LastIndexByte(name, '.')
	return name[:max(i, 0)], name[i+1:]
}

// appendSOA appends the record that zone.soa returns. domain points to the domain in the question.
func appendSOA(b []byte, domain uint16, serial, ttl uint32) []byte {
	const server, mailbox = "\x02ns\x03dns", "\x0ahostmaster"
	numbers := [...]uint32{serial, soaRefresh, soaRetry, soaExpire, ttl}
	b = binary.BigEndian.AppendUint32(appendWords(b, domain, dns.TypeSOA, dns.ClassINET), ttl)
	b = appendWords(b, uint16(len(server)+2+len(mailbox)+2+4*len(numbers)))
	b = appendWords(append(b, server...), domain)
	b = appendWords(append(b, mailbox...), domain)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

func oneIf(b bool) uint16 {
	if b {
		return 1
	}
	return 0
}
