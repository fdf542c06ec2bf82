package node

import "testing"

func TestCheckUserNamespaces(t *testing.T) {
	for _, tt := range []struct {
		release, limit string
		ok             bool
	}{
		{"6.1.0-18-amd64", "7000", true}, {"5.19.0", "1", true}, {"5.15.0-100-generic", "7000", false}, {"4.19.0", "7000", false},
		{"6.8.0", "0", false}, {"6.8.0", "", false}, {"", "7000", false},
	} {
		if err := checkUserNamespaces(tt.release, tt.limit); (err == nil) != tt.ok {
			t.Errorf("%+v: %v", tt, err)
		}
	}
}
