package problems

import (
	"fmt"
	"strings"
)

const restartControld = "ssh %s sudo systemctl restart controld"

// noLeader says why the members have no leader.
func noLeader(members []Member) *Finding {
	const effect = "Pods keep running, but nothing can be changed"
	f := &Finding{
		Key:      clusterKey,
		Critical: true,
		brief:    "the control plane has no leader. " + effect,
	}
	var up, down []string
	for _, m := range members {
		switch {
		case !m.Voter:
		case m.Answers:
			up = append(up, m.Name)
		default:
			down = append(down, m.Name)
			f.Since = later(f.Since, m.Since)
		}
	}
	if len(down) > 0 && len(down) >= len(up) {
		f.Reason = "NoMajority"
		f.Cause = fmt.Sprintf("only %d of %d members answer (missing: %s). %s",
			len(up), len(up)+len(down), strings.Join(down, ", "), effect)
		f.Advice = "If they are lost for good, stop controld on a survivor and run `wherry cluster recover` there. " +
			"Otherwise switch them on, or start their daemons"
		f.Remedy = shell(restartControld, down[0])
		return f
	}
	host := "MEMBER"
	if len(up) > 0 {
		host = up[0]
	}
	f.Reason = "NoLeader"
	f.Cause = "most members answer, but they have elected no leader. " + effect
	f.Advice = "Look for a slow disk or a blocked port 7443"
	f.Remedy = shell("ssh %s journalctl -u controld -e", host)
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
				Remedy: shell("ssh %s sudo journalctl -u controld -g authentication-config", m.Name),
			})
		}
		if m.IssuerFailure != "" {
			issuers.add(aspectIssuer, s.add(&Finding{
				Key:    memberKey(m.Name),
				Aspect: aspectIssuer,
				Reason: "IssuerUnreachable",
				Since:  m.Since,
				Cause:  "it cannot fetch the keys of an OpenID provider, so logins may fail: " + m.IssuerFailure,
				Advice: "Start the provider, or correct the authentication-config. The member keeps trying",
				Remedy: shell("ssh %s sudo journalctl -u controld -g OpenID", m.Name),
			}))
		}
	}
}

func lostMember(s *search, m Member) *Finding {
	return &Finding{
		Key:    memberKey(m.Name),
		Reason: "MemberLost",
		Since:  m.Since,
		Cause:  "it does not answer at " + m.Address + "; the cluster stops if half of its members are lost",
		Advice: "If it is lost for good, run `wherry cluster members remove " + m.Name + "`. " +
			"Otherwise switch it on, or start its daemon",
		Remedy: shell(restartControld, m.Name),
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
		f.Remedy = shell(listLargeDirectories, m.Name)
		f.Critical = true
		f.blame(s.find(nodeKey(m.Name), aspectDisk))
	case m.Slow != "":
		f.Reason = "MemberDiskSlow"
		f.Cause = m.Slow
		f.Advice = "Stop what keeps the disk busy, use an SSD, or look for disk errors"
		f.Remedy = shell("ssh %s sudo dmesg --level=err,warn", m.Name)
	default:
		return
	}
	s.add(f)
}

// checkMemberCount reports a control plane of two members, which is less available than a single member.
func checkMemberCount(s *search) {
	var voters, answering int
	for _, m := range s.Members {
		if m.Voter {
			voters++
		}
		if m.Answers {
			answering++
		}
	}
	if voters != 2 || answering != 2 {
		return
	}
	s.add(&Finding{
		Key:     clusterKey,
		Aspect:  aspectMembers,
		Reason:  "TwoMembers",
		Cause:   "it has two members, and stops if either fails",
		Advice:  "Join a third member",
		Remedy:  "wherry cluster token create --role control --print-join-command",
		Routine: true,
	})
}
