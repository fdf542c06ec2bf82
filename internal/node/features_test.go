package node

import "testing"

func TestCheckUserNamespaces(t *testing.T) {
	for _, tt := range []struct {
		name           string
		release, limit string
		ok             bool
	}{
		{"new kernel", "6.1.0-18-amd64", "7000", true},
		{"oldest kernel", "5.19.0", "1", true},
		{"minor version too low", "5.15.0-100-generic", "7000", false},
		{"major version too low", "4.19.0", "7000", false},
		{"limit of zero", "6.8.0", "0", false},
		{"no sysctl", "6.8.0", "", false},
		{"unknown kernel", "", "7000", false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if err := checkUserNamespaces(tt.release, tt.limit); (err == nil) != tt.ok {
				t.Errorf("release %q, limit %q: error %v, want success: %v", tt.release, tt.limit, err, tt.ok)
			}
		})
	}
}
