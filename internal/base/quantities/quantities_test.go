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
	for _, text := range []string{"e99999", "+e99999", "-E+99999", ".e99999", "1" + zeros, "1" + zeros + "Ki", "0." + zeros + "1m"} {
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
