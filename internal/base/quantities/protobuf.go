package quantities

import "bytes"

// CheckProtobuf is like CheckJSON for a protobuf message.
func CheckProtobuf(message []byte, decode func(spoiled []byte) error) error {
	anywhere := func(_, _ []byte) bool { return true } // the tags and lengths around a quantity can look like letters
	if spoilWhere(message, anywhere) == nil {
		return nil
	}
	// Tags and lengths can look like digits, so only values that are quantities as a whole may change. Without a schema,
	// every other value may be a message.
	spoiled := bytes.Clone(message)
	for pending := [][]byte{spoiled}; len(pending) > 0; {
		value := pending[len(pending)-1]
		pending = pending[:len(pending)-1]
		if len(bytes.TrimLeft(value, "0123456789.+-eEinumkKMGTP")) == 0 {
			copy(value, spoil(value))
		} else {
			pending = appendValues(pending, value)
		}
	}
	if bytes.Equal(spoiled, message) {
		return nil
	}
	return try(spoiled, decode)
}

// The wire types of protobuf that have a value.
const (
	wireVarint  = 0
	wireFixed64 = 1
	wireBytes   = 2
	wireFixed32 = 5
)

// appendValues appends the length-delimited values of a message, as far as it is well-formed. It must accept all that
// Kubernetes' decoders accept, and they are more lenient than package protowire.
func appendValues(values [][]byte, message []byte) [][]byte {
	for len(message) > 0 {
		var tag, size uint64
		tag, message = varint(message)
		switch tag & 7 {
		case wireVarint:
			_, message = varint(message)
		case wireFixed64:
			size = 8
		case wireFixed32:
			size = 4
		case wireBytes:
			size, message = varint(message)
		}
		if size > uint64(len(message)) {
			break
		}
		if tag&7 == wireBytes && size > maxDigits {
			values = append(values, message[:size])
		}
		message = message[size:]
	}
	return values
}

// varint returns the number with which text begins, without the bits that overflow, and the rest.
func varint(text []byte) (n uint64, rest []byte) {
	for i, b := range text {
		n |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			return n, text[i+1:]
		}
	}
	return n, nil
}
