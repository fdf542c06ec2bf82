package quantities

import (
	"errors"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func decodeVolume(message []byte) error { return new(corev1.PersistentVolume).Unmarshal(message) }

// The tag of resourceVersion, which follows the UID, is the digit 2, and the lengths 48 to 57 are digits too.
func TestTagsAndLengthsAreNoDigits(t *testing.T) {
	for digits := range 8 {
		for length := range 110 {
			v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{
				Name:            "1e23456",
				UID:             types.UID("b4168062-ee4a-407e-b6b2-9fa9f1e" + "1234567"[:digits]),
				ResourceVersion: fmt.Sprintf("%0*d", length, 7),
			}}
			message, err := v.Marshal()
			if err := errors.Join(err, CheckProtobuf(message, decodeVolume)); err != nil {
				t.Fatalf("UID %s and a resourceVersion of %d bytes: %v", v.UID, length, err)
			}
		}
	}
}

func TestOddEncodingsDoNotConcealAQuantity(t *testing.T) {
	field := func(tag, value string) string { return tag + string(rune(len(value))) + value }
	quantity := field("\x0a", "1e-99999") // takes a moment, in case the check misses it
	for name, encoded := range map[string]string{
		"plain":              quantity,
		"after a group":      "\x13\x14" + quantity,
		"a tag that is long": "\x8a\x80\x80\x80\x80\x80\x80\x80\x80\x7e" + quantity[1:],
	} {
		capacity := field("\x0a", field("\x0a", "storage")+field("\x12", encoded))
		if err := CheckProtobuf([]byte(field("\x12", capacity)), decodeVolume); !errors.Is(err, ErrExponent) {
			t.Errorf("%s: got %v, want %v", name, err, ErrExponent)
		}
	}
}
