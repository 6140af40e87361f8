package admin

import "mtm/proto/mtmpb"

// Reservations calls the node's service of that name, which is for other nodes.
func (c *Conn) Reservations() mtmpb.ReservationsClient { return mtmpb.NewReservationsClient(c.conn) }
