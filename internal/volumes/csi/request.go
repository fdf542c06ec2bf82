package csi

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"strconv"
	"strings"
	"time"

	csiapi "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/wherry-project/wherry/internal/volumes"
)

// Keys that Kubernetes adds to the volume context of NodePublishVolume.
const (
	podName        = "csi.storage.k8s.io/pod.name"
	podNamespace   = "csi.storage.k8s.io/pod.namespace"
	podUID         = "csi.storage.k8s.io/pod.uid"
	serviceAccount = "csi.storage.k8s.io/serviceAccount.name"
	ephemeral      = "csi.storage.k8s.io/ephemeral"
	tokens         = "csi.storage.k8s.io/serviceAccount.tokens"
)

// capability says how the volume will be used. A driver that can set the group of the files itself gets the
// pod's fsGroup.
func capability(v volumes.Persistent, u volumes.User, can abilities) *csiapi.VolumeCapability {
	c := &csiapi.VolumeCapability{AccessMode: &csiapi.VolumeCapability_AccessMode{Mode: accessMode(v, can[canManyPodsWrite])}}
	if v.Block {
		c.AccessType = &csiapi.VolumeCapability_Block{Block: &csiapi.VolumeCapability_BlockVolume{}}
		return c
	}
	m := &csiapi.VolumeCapability_MountVolume{FsType: v.FSType, MountFlags: v.Options}
	if can[canSetGroup] && u.FSGroup != nil {
		m.VolumeMountGroup = strconv.FormatInt(*u.FSGroup, 10)
	}
	c.AccessType = &csiapi.VolumeCapability_Mount{Mount: m}
	return c
}

// accessMode translates Kubernetes' access mode. manyPods means that the driver supports
// SINGLE_NODE_MULTI_WRITER.
func accessMode(v volumes.Persistent, manyPods bool) csiapi.VolumeCapability_AccessMode_Mode {
	switch {
	case v.Access == "ReadOnlyMany":
		return csiapi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY
	case v.Access == "ReadWriteMany":
		return csiapi.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER
	case !manyPods:
		return csiapi.VolumeCapability_AccessMode_SINGLE_NODE_WRITER
	case v.Access == "ReadWriteOncePod":
		return csiapi.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER
	}
	return csiapi.VolumeCapability_AccessMode_SINGLE_NODE_MULTI_WRITER
}

// describeUser sets the volume context of a request, including the pod information and tokens that the policy requests.
func describeUser(ctx context.Context, r *csiapi.NodePublishVolumeRequest, v volumes.Persistent, u volumes.User, p Policy) error {
	r.VolumeContext = maps.Clone(v.Attributes)
	if r.VolumeContext == nil {
		r.VolumeContext = map[string]string{}
	}
	if p.PodInfo {
		maps.Copy(r.VolumeContext, map[string]string{
			podName: u.Pod, podNamespace: u.Namespace, podUID: u.PodID, serviceAccount: u.ServiceAccount,
			ephemeral: strconv.FormatBool(v.Inline),
		})
	}
	if len(p.Tokens) == 0 {
		return nil
	}
	text, err := podTokens(ctx, u, p.Tokens)
	if err != nil {
		return err
	}
	if !p.TokensInSecrets {
		r.VolumeContext[tokens] = text
		return nil
	}
	r.Secrets = maps.Clone(r.Secrets)
	if r.Secrets == nil {
		r.Secrets = map[string]string{}
	}
	r.Secrets[tokens] = text
	return nil
}

// podToken is a service account token as drivers get it.
type podToken struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expirationTimestamp"`
}

// podTokens returns tokens of the pod's service account by audience, as JSON.
func podTokens(ctx context.Context, u volumes.User, requests []TokenRequest) (string, error) {
	if u.Tokens == nil {
		return "", errors.New("this node cannot request service account tokens")
	}
	all := map[string]podToken{}
	for _, r := range requests {
		t, err := u.Tokens(ctx, r.Audience, r.Seconds)
		if err != nil {
			return "", fmt.Errorf("fetch a token of service account %q for audience %q: %w", u.ServiceAccount, r.Audience, err)
		}
		end, err := expiry(t)
		if err != nil {
			return "", err
		}
		all[r.Audience] = podToken{t, end}
	}
	b, err := json.Marshal(all)
	return string(b), err
}

// expiry returns the time at which a token expires, from the token itself.
func expiry(token string) (time.Time, error) {
	parts := strings.Split(token, ".")
	var claims struct {
		Expires int64 `json:"exp"`
	}
	if len(parts) != 3 {
		return time.Time{}, errors.New("the service account token is not a JSON Web Token")
	}
	b, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err == nil {
		err = json.Unmarshal(b, &claims)
	}
	if err != nil {
		return time.Time{}, fmt.Errorf("read the service account token: %w", err)
	}
	return time.Unix(claims.Expires, 0).UTC(), nil
}

// groupApplies reports whether the node has to change the group of the volume's files.
func groupApplies(v volumes.Persistent, u volumes.User, p GroupPolicy) bool {
	switch {
	case u.FSGroup == nil, v.ReadOnly, v.Block, p == GroupNever:
		return false
	case p == GroupAlways:
		return true
	}
	// By default, the files of a volume that other nodes may share keep their group.
	oneNode := v.Inline || v.Access == "ReadWriteOnce" || v.Access == "ReadWriteOncePod"
	return v.FSType != "" && oneNode
}

// podData describes a pod's volume, as the kubelet does.
func (d *Drivers) podData(v volumes.Persistent) volumes.Description {
	mode := "Persistent"
	if v.Inline {
		mode = volumes.ModeInline
	}
	return volumes.Description{Name: v.Name, Handle: v.Handle, Driver: v.Driver, Node: d.cfg.Node, Mode: mode}
}

// writeData writes the description of a volume beside its mount point. It syncs the file, which has to be complete
// before the driver acts. A temporary file would be one more thing that a power cut can leave.
func writeData(mount string, data volumes.Description) error {
	b, err := json.Marshal(data)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(dataPath(mount)); err == nil && bytes.Equal(old, b) {
		return nil
	}
	f, err := os.OpenFile(dataPath(mount), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Sync(), f.Close())
}

func removeData(mount string) error {
	if err := os.Remove(dataPath(mount)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
