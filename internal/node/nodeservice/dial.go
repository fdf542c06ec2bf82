package nodeservice

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/netns"
)

// dialTimeout limits the time to establish a connection.
const dialTimeout = 10 * time.Second

// Dial implements internalv1.NodeServer. It copies in both directions until the member closes the connection.
func (s Streams) Dial(stream internalv1.Node_DialServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	conn, err := s.connect(stream.Context(), first.GetStart())
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := context.AfterFunc(stream.Context(), func() { _ = conn.Close() }) // unblocks the copies
	defer stop()
	if err := stream.Send(&internalv1.DialResponse{}); err != nil {
		return err
	}
	closed := make(chan struct{})
	go func() { // ends with the stream, when the handler returns
		defer close(closed)
		defer conn.Close()
		deliver(stream, conn)
	}()
	send := func(b []byte) error { return stream.Send(&internalv1.DialResponse{Data: b}) }
	if _, err := io.Copy(bytestream.Writer(send), conn); err != nil {
		return err
	}
	if err := stream.Send(&internalv1.DialResponse{End: true}); err != nil {
		return err
	}
	<-closed
	return nil
}

// deliver writes the member's data to conn, until the member closes the connection or conn fails.
func deliver(stream internalv1.Node_DialServer, conn net.Conn) {
	for {
		m, err := stream.Recv()
		if err != nil {
			return
		}
		if m.GetEnd() {
			err = closeWrite(conn)
		} else {
			_, err = conn.Write(m.GetData())
		}
		if err != nil {
			return
		}
	}
}

func closeWrite(conn net.Conn) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}

// connect connects to noded's HTTP server, or to an address from within a pod or from the node.
func (s Streams) connect(ctx context.Context, start *internalv1.DialStart) (net.Conn, error) {
	if start.GetNoded() {
		if s.Inside == nil {
			return nil, apierr.Unavailable("this node serves no HTTP")
		}
		return s.Inside(ctx)
	}
	namespace := "" // the node's own
	if uid := start.GetPodUid(); uid != "" {
		info, err := s.Info(ctx, uid, "")
		if err != nil {
			return nil, err
		}
		namespace = info.NetNS
		if namespace == "" && !info.Pod.Spec.HostNetwork {
			return nil, apierr.Unavailable("pod %s has no network yet", info.Pod.Name)
		}
	}
	conn, err := dialTCP(ctx, namespace, start.GetAddress())
	if err != nil {
		return nil, apierr.Unavailable("%v", err)
	}
	return conn, nil
}

// dialTCP connects to an IP address from a network namespace.
func dialTCP(ctx context.Context, namespace, address string) (net.Conn, error) {
	d := netns.Dialer(namespace)
	d.Timeout = dialTimeout
	conn, err := d.DialContext(ctx, "tcp", address)
	port, loopback := strings.CutPrefix(address, "127.0.0.1:")
	if err == nil || !loopback {
		return conn, err
	}
	if conn, err := d.DialContext(ctx, "tcp", "[::1]:"+port); err == nil { // a program may listen only with IPv6
		return conn, nil
	}
	return nil, err
}
