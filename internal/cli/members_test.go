package cli

import (
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestMemberRole(t *testing.T) {
	for want, m := range map[string]*wherryv1.Member{
		"leader":             {Leader: true, Voter: true},
		"follower,lead-last": {Voter: true, LeadsLast: true},
		"standby":            {Standby: true},
		"learner":            {},
	} {
		if got := memberRole(m); got != want {
			t.Errorf("%v has the role %q, want %q", m, got, want)
		}
	}
}
