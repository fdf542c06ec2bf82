// Package volumedata gives the control plane access to the data of the volumes on the nodes' disks, through the service Node.
package volumedata

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Damaged says of a copy that the volume's file system is damaged. Only reads with a pause check that.
const Damaged = "damaged"

// maxAnswer limits the responses that are kept in memory, in bytes.
const maxAnswer = 32 << 20

// TarArgs returns the arguments with which GNU tar creates or extracts an archive on a standard stream, with owners, modes,
// links, holes and extended attributes. The order of an archive, which decides which of two hard links has the content, does not depend on
// the file system.
func TarArgs(operation, dir string, more ...string) []string {
	return append([]string{operation, "--file=-", "--format=posix", "--numeric-owner", "--preserve-permissions", "--sparse",
		"--xattrs", "--xattrs-include=*", "--xattrs-exclude=security.selinux", "--sort=name", "--directory=" + dir}, more...)
}

// TarOutOfSpace reports whether tar's standard error says that the file system is full. tar has one exit code
// for all failures.
func TarOutOfSpace(stderr string) bool {
	return strings.Contains(stderr, "No space left") || strings.Contains(stderr, "Wrote only")
}

// plainName matches the names that a shell reads literally. Commands that users paste contain them.
var plainName = regexp.MustCompile(`^\w[-.:+=,\w]*$`)

// validOnly removes the volumes with invalid names from a node's list, and reports one of them.
func validOnly(node string, list []corev1.PersistentVolume) (valid []corev1.PersistentVolume, err error) {
	for _, v := range list {
		ref := ptr.Deref(v.Spec.ClaimRef, corev1.ObjectReference{})
		unclaimed := ref.Namespace == "" && ref.Name == ""
		plainClaim := plainName.MatchString(ref.Namespace) && plainName.MatchString(ref.Name)
		validClaim := unclaimed || plainClaim
		if plainName.MatchString(v.Name) && validClaim { // a node is not trusted, and its names are printed
			valid = append(valid, v)
		} else {
			err = fmt.Errorf("node %s lists an invalid name: volume %q of claim %q", node, v.Name, ref.Namespace+"/"+ref.Name)
		}
	}
	return valid, err
}

// missesSomethingElse reports whether a Status says that something other than a volume is missing, such as
// the node. That says nothing about the volume.
func missesSomethingElse(st metav1.Status) bool {
	kind := ptr.Deref(st.Details, metav1.StatusDetails{}).Kind
	aboutData := kind == "persistentvolumes" || kind == SnapshotResource
	return st.Reason == metav1.StatusReasonNotFound && !aboutData
}

// Stalled is how long a transfer of a volume may make no progress. The volume is locked meanwhile.
const Stalled = time.Minute

// UnlessStalled sends or receives one message, and gives up if that takes too long. The handler must then
// return, which ends the transfer.
func UnlessStalled(transfer func() ([]byte, error)) ([]byte, error) {
	type result struct {
		data []byte
		err  error
	}
	done := make(chan result, 1)
	go func() {
		data, err := transfer()
		done <- result{data, err}
	}()
	select {
	case r := <-done:
		return r.data, r.err
	case <-time.After(Stalled):
		return nil, apierr.New(apierr.ErrTimeout, "the transfer has made no progress for %s", Stalled)
	}
}
