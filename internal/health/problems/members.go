package problems

import (
	"fmt"
	"strings"

	"github.com/wherry-project/wherry/internal/base/wallclock"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

const restartControld = "sudo systemctl restart controld"

// noLeader says why the members have no leader.
func noLeader(members []Member) *Finding {
	const effect = "Pods keep running, but nothing can be changed"
	f := &Finding{
		Key:      clusterKey,
		Critical: true,
		brief:    "the control plane has no leader. " + effect,
	}
	var up, down []string
	standby := ""
	for _, m := range members {
		switch {
		case m.Standby && m.Answers:
			standby = m.Name
		case !m.Voter:
		case m.Answers:
			up = append(up, m.Name)
		default:
			down = append(down, m.Name)
			f.Since = wallclock.Later(f.Since, m.Since)
		}
	}
	if len(down) > 0 && len(down) >= len(up) {
		f.Reason = "NoMajority"
		f.Remedy = remedy.On(down[0], restartControld)
		if len(members) == 2 && standby != "" {
			f.Cause = fmt.Sprintf("the voter %s does not answer, and the standby does not take over by itself. %s", down[0], effect)
			f.Advice = fmt.Sprintf("If it cannot return soon, make sure that it is off, and run `sudo wherry cluster takeover` on %s. "+
				"Otherwise switch it on, or start its daemon", standby)
			return f
		}
		f.Cause = fmt.Sprintf("only %d of %d members answer (missing: %s). %s",
			len(up), len(up)+len(down), strings.Join(down, ", "), effect)
		f.Advice = "If they are lost for good, stop controld on a survivor and run `wherry cluster recover` there. " +
			"Otherwise switch them on, or start their daemons"
		return f
	}
	f.Reason = "NoLeader"
	f.Cause = "most members answer, but they have elected no leader. " + effect
	f.Advice = "Look for a slow disk or a blocked port 7443"
	const readLog = "journalctl -u controld -e"
	if len(up) == 0 {
		f.suggest(f.Advice+". On a member, run", remedy.Local(readLog))
	} else {
		f.Remedy = remedy.On(up[0], readLog)
	}
	return f
}

// checkMembers reports the troubles of each member.
func checkMembers(s *search) {
	issuers := firstOfGroup[Aspect]{} // usually all members have the same providers
	for _, m := range s.Members {
		if !m.Answers {
			s.add(lostMember(s, m))
			continue
		}
		checkMemberDisk(s, m)
		if m.AuthenticationInvalid {
			s.add(&Finding{
				Key:    memberKey(m.Name),
				Aspect: aspectConfig,
				Reason: "MemberConfigInvalid",
				Since:  m.Since,
				Cause:  "its authentication-config is invalid, so it would not start again",
				Advice: "Correct the file; the log names the mistake",
				Remedy: remedy.On(m.Name, "sudo journalctl -u controld -g authentication-config"),
			})
		}
		if m.IssuerFailure != "" {
			issuers.add(aspectIssuer, s.add(&Finding{
				Key:    memberKey(m.Name),
				Aspect: aspectIssuer,
				Reason: "IssuerUnreachable",
				Since:  m.Since,
				Cause:  "it cannot fetch the keys of an OpenID provider, so authentication may fail: " + m.IssuerFailure,
				Advice: "Start the provider, or correct the authentication-config. The member keeps trying",
				Remedy: remedy.On(m.Name, "sudo journalctl -u controld -g OpenID"),
			}))
		}
	}
}

// checkUnlistedMachines reports the keys that no list shows. They outlast their join token and a rotation of the CA.
func checkUnlistedMachines(s *search) {
	for _, m := range s.Unlisted {
		if s.recent(m.Joined, patience) { // its daemon may be starting
			continue
		}
		f := &Finding{
			Key:    nodeKey(m.Name),
			Aspect: aspectKey,
			Reason: "MachineUnlisted",
			Cause:  "the cluster trusts its key, but it has never registered, or was deleted without being removed",
			Advice: "If the machine belongs in the cluster, start its daemon. Otherwise revoke its key",
			Remedy: remedy.Local("wherry cluster nodes remove %s", remedy.Machine(m.Name)),
		}
		if m.MemberID != "" {
			f.Key = memberKey(m.Name)
			f.Cause = "its key gives full access to the cluster, but it has not taken its place among the members"
			f.Remedy = remedy.Local("wherry cluster members remove %s", remedy.Machine(m.MemberID))
		}
		s.add(f)
	}
}

func lostMember(s *search, m Member) *Finding {
	effect := "the cluster stops if half of its members are lost"
	if m.Standby {
		effect = "the cluster works without its standby, but a takeover would lose every write from now on"
	}
	return &Finding{
		Key:    memberKey(m.Name),
		Reason: "MemberLost",
		Since:  m.Since,
		Cause:  "it does not answer at " + m.Address + "; " + effect,
		Advice: switchOn(remedy.Local("wherry cluster members remove %s", remedy.Machine(m.Name)).Inline()),
		Remedy: remedy.On(m.Name, restartControld),
		Parent: s.failure(nodeKey(m.Name)),
	}
}

func checkMemberDisk(s *search, m Member) {
	f := &Finding{Key: memberKey(m.Name), Aspect: aspectDisk, Since: m.Since}
	switch {
	case m.Unwritable != "":
		f.Reason = "MemberDiskFull"
		f.Cause = m.Unwritable
		f.Advice = "Find out what fills the disk"
		f.Remedy = remedy.On(m.Name, listLargeDirectories)
		f.Critical = true
		f.blame(s.find(nodeKey(m.Name), aspectDisk))
	case m.Slow != "":
		f.Reason = "MemberDiskSlow"
		f.Cause = m.Slow
		f.Advice = "Stop what keeps the disk busy, use an SSD, or look for disk errors"
		f.Remedy = remedy.On(m.Name, "sudo dmesg --level=err,warn")
	default:
		return
	}
	s.add(f)
}

// checkMemberCount reports a control plane of two members, which is less available than a single member.
func checkMemberCount(s *search) {
	var voters []Member
	answering := 0
	standby := ""
	for _, m := range s.Members {
		if m.Voter {
			voters = append(voters, m)
		}
		if m.Standby {
			standby = m.Name
		} else if m.Answers {
			answering++
		}
	}
	if len(voters) != 2 || answering != 2 {
		return
	}
	f := &Finding{Key: clusterKey, Aspect: aspectMembers, Reason: "TwoMembers", Routine: true}
	if standby != "" {
		f.Cause = "only two of its members vote, and it stops if either fails"
		f.Advice = "Give the standby a vote"
		f.Remedy = remedy.Local("wherry cluster members promote %s", remedy.Machine(standby))
	} else {
		f.Cause = "it has two members, and stops if either fails"
		demote := remedy.Local("wherry cluster members demote %s", remedy.Machine(voters[1].Name))
		f.Advice = "With only two machines, make one the standby: " + demote.Inline() + ". " +
			"Otherwise join a third member, on a small device with `--control-only --lead last`"
		f.Remedy = joinMember()
	}
	s.add(f)
}
