//! Takes calls from one broker to another, and their answers back.

use super::net::{
    Answer, Call, Message, NetError, OnAnswer, RETRANSMISSION_MS, Target, describe_body,
};
use super::process::Inbound;
use super::world::{Event, World};
use logd_proto::rpc::peer::envelope::Body;

impl World {
    pub fn send_call(
        &mut self,
        from: usize,
        to: Target,
        message: Option<Message>,
        on_answer: OnAnswer,
    ) {
        let call = Call {
            from: Target {
                broker: from,
                pid: Some(self.brokers[from].pid),
            },
            to,
            is_retransmitted: matches!(
                message,
                Some(Message::Unary(..) | Message::Stream(_, Body::Ping(_) | Body::Heartbeat(_)))
            ),
            on_answer,
        };
        let delay = message
            .as_ref()
            .and_then(|message| self.net.request_delay(self.now, &call, message));
        let id = self.next_id();
        self.net.calls.insert(id, call);
        let Some(mut message) = message else { return };
        let Some(delay) = delay else {
            return self.lose(id);
        };
        if let Message::Stream(_, body) = &mut message {
            if let Some(rewrite) = &self.net.rewrite {
                rewrite(to.broker, body);
            }
            if self.bug.loses(body) {
                self.lost_transfers += 1;
                return self.end_call(id, Err(NetError::Lost), 100);
            }
            if let Some(forged) = self.bug.intercept(to.broker, body) {
                return self.end_call(id, Ok(Answer::Stream(Some(forged))), delay + 1);
            }
        }
        self.schedule(
            delay,
            Event::Arrives(
                to,
                Inbound::Call {
                    call: id,
                    from,
                    message,
                },
            ),
        );
    }

    pub fn send_answer(&mut self, id: u64, mut answer: Answer) {
        let Some(call) = self.net.calls.get(&id) else {
            return;
        };
        let (from, is_cut) = (
            call.to.broker,
            self.net.cut[call.to.broker][call.from.broker],
        );
        if let (Answer::Stream(Some(body)), Some(rewrite)) = (&mut answer, &self.net.rewrite) {
            rewrite(call.from.broker, body);
        }
        if let Answer::Stream(Some(body)) = &answer
            && !matches!(body, Body::Done(_))
        {
            self.installs.answered(id, body);
            self.trace
                .detail(|| format!("{from} answers {id}: {}", describe_body(body)));
        }
        match self.net.delay(call.is_retransmitted).filter(|_| !is_cut) {
            Some(delay) => self.end_call(id, Ok(answer), delay + self.net.link_delay_ms),
            None => self.lose(id),
        }
    }

    pub fn deliver(&mut self, to: Target, inbound: Inbound) {
        let (at, broker) = (to.broker, &mut self.brokers[to.broker]);
        let is_running = broker.process.is_some() && to.pid.is_none_or(|pid| pid == broker.pid);
        match &inbound {
            Inbound::Call { call, .. } if !is_running => return self.reset(*call),
            _ if !is_running => return,
            Inbound::Call {
                call,
                from,
                message,
            } => match message {
                Message::Stream(_, Body::Ping(_) | Body::Heartbeat(_)) => {}
                Message::Stream(_, body) => {
                    self.installs.heard(*call, body);
                    self.trace.detail(|| {
                        format!("{at} gets {call} from {from}: {}", describe_body(body))
                    });
                }
                Message::Unary(name, _) => self
                    .trace
                    .detail(|| format!("{at} gets {call} from {from}: {name}")),
            },
            _ => {}
        }
        broker.inbox.push(inbound);
    }

    /// Ends the calls to and from a broker whose process has ended.
    pub fn break_calls(&mut self, broker: usize) {
        self.net.calls.retain(|_, call| call.from.broker != broker);
        let open = self
            .net
            .calls
            .iter()
            .filter(|(_, call)| call.to.broker == broker);
        for id in open.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.reset(id);
        }
    }

    /// A machine reports a missing process only if it has power and reaches the caller.
    fn reset(&mut self, id: u64) {
        let Some(Call { from, to, .. }) = self.net.calls.get(&id) else {
            return;
        };
        if !self.brokers[to.broker].has_power || self.net.cut[to.broker][from.broker] {
            self.net.calls.remove(&id);
        } else {
            let delay = self.rng.range(1..10);
            self.end_call(id, Err(NetError::Reset), delay);
        }
    }

    /// Most callers notice a loss before their timeout.
    fn lose(&mut self, id: u64) {
        if self.net.calls[&id].is_retransmitted {
            self.end_call(id, Err(NetError::Lost), RETRANSMISSION_MS);
        } else if self.rng.chance(100) {
            self.net.calls.remove(&id);
        } else {
            let delay = self.rng.range(10..1_500);
            self.schedule(delay, Event::LossReported(id));
        }
    }

    /// The caller takes the report for a response, and so for a sign of life. None may therefore cross a broken link.
    pub fn report_loss(&mut self, id: u64) {
        let Some(call) = self.net.calls.get(&id) else {
            return;
        };
        let (from, to, net) = (call.from.broker, call.to.broker, &self.net);
        match net.cut[from][to] || net.cut[to][from] || net.cannot_call[from][to] {
            true => self.schedule(RETRANSMISSION_MS, Event::LossReported(id)),
            false => self.end_call(id, Err(NetError::Lost), 1),
        }
    }

    fn end_call(&mut self, id: u64, answer: Result<Answer, NetError>, delay: u64) {
        if let Some(call) = self.net.calls.remove(&id) {
            self.schedule(
                delay,
                Event::Arrives(call.from, Inbound::Answer(call.on_answer, answer)),
            );
        }
    }
}
