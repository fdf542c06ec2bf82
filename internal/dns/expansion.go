package dns

import "github.com/miekg/dns"

// Any pod can choose who writes a response, so the cost of its compressed names is limited.
const (
	// maxExpansion limits the bytes that the names take in memory. Two bytes of a response can stand for a thousand.
	maxExpansion = 512 << 10
	// maxSteps limits the labels and pointers that are followed, also in names that turn out to be invalid.
	maxSteps = 256 << 10
	// maxUnpackedName is the length of a name in which every byte is escaped.
	maxUnpackedName = 1 << 10
)

// pointerMark has the bits that tell a pointer from the length of a label (RFC 1035, section 4.1.4).
const pointerMark = pointer >> 8

// expandsTooFar reports whether a message in wire format may exceed the limits. It follows everything that looks like a pointer
// to a name, and so needs no knowledge of record types. Other data rarely lead far.
func expandsTooFar(raw []byte) bool {
	bytes := 0
	steps := 0
	for at, b := range raw {
		if b&pointerMark != pointerMark {
			continue
		}
		n, ends := follow(raw, at)
		steps += n
		if ends {
			bytes += unpackedLen(raw, at)
		}
		if bytes > maxExpansion || steps > maxSteps {
			return true
		}
	}
	return false
}

// follow counts the labels and pointers of the name at an offset, and reports whether the name ends. It reads no label's content,
// and is more lenient than dns.UnpackDomainName.
func follow(raw []byte, at int) (steps int, ends bool) {
	const limit = 256 // a name has at most 127 labels, and the library follows fewer pointers than that
	for ; at < len(raw) && steps <= limit; steps++ {
		switch b := raw[at]; {
		case b == 0:
			return steps, true
		case b&pointerMark == 0:
			at += 1 + int(b)
		case b&pointerMark == pointerMark && at+1 < len(raw):
			at = int(b&^pointerMark)<<8 | int(raw[at+1])
		default:
			return steps, false
		}
	}
	return steps, false
}

// unpackedLen returns the bytes that unpacking the name at an offset produces, even if it fails in the end.
func unpackedLen(raw []byte, at int) int {
	name, _, err := dns.UnpackDomainName(raw, at)
	if err != nil {
		return maxUnpackedName
	}
	return len(name)
}
