package quantities

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
)

func TestEveryCostlyFormIsRefused(t *testing.T) {
	zeros := strings.Repeat("0", 2000)
	for _, text := range []string{
		"1000000000000000001e9999", "1000e9999", "-1.5E-325", zeros[:92] + "1e999", // the last length is the letter a
		"e99999", "+e99999", "-E+99999", ".e99999", "1" + zeros, "1" + zeros + "Ki", "0." + zeros + "1m",
	} {
		var q resource.Quantity
		if _, err := Parse(text); !errors.Is(err, ErrExponent) {
			t.Errorf("%.20s: got %v, want %v", text, err, ErrExponent)
		}
		if err := CheckJSON([]byte(`" `+text+`"`), q.UnmarshalJSON); !errors.Is(err, ErrExponent) {
			t.Errorf("%.20s in JSON: got %v, want %v", text, err, ErrExponent)
		}
		message := append(binary.AppendUvarint([]byte{0x0a}, uint64(len(text))), text...)
		if err := CheckProtobuf(message, q.Unmarshal); !errors.Is(err, ErrExponent) {
			t.Errorf("%.20s in protobuf: got %v, want %v", text, err, ErrExponent)
		}
	}
}

func TestOrdinaryTextIsDecodedOnce(t *testing.T) {
	for _, text := range []string{
		`"sha256:1e999ab3e4567"`, `"1234e567-e999-4000-a000-0000000e9999"`, `[1.7976931348623157e+308,5e-324]`,
		`"\u4E8E2024"`, `"\uD83D\uDE801"`,
	} {
		if CheckJSON([]byte(text), func([]byte) error { return ErrExponent }) != nil {
			t.Errorf("%s was decoded for the check", text)
		}
	}
}
