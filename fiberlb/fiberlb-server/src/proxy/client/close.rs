//! Closes client connections, with an error response if no member answers.

use std::{future::poll_fn, io, rc::Rc};

use tokio::time::timeout;

use super::{Client, LINGER_TIME, Next, Trial};
use crate::proxy::{Failure, frontend::Route};

impl Client {
    /// Answers in place of a member. Without a `trial` there is no request that could be understood.
    pub(super) fn give_up(&mut self, trial: Option<&Trial>, failure: &Failure) -> Next {
        let route = trial.map_or_else(|| self.inside.door().route(), |trial| Rc::clone(&trial.route));
        route.counters.failed(failure);
        self.log.begin(&route, self.address, None);
        self.log.failure(failure);
        tracing::debug!(listener = %route.listener.id, %failure, "a request failed");
        if matches!(failure, Failure::NoRoom(_)) {
            self.worker.make_room();
        }
        let Some(reply) = failure.reply() else { return Next::Close };
        route.counters.answered(reply.status());
        self.log.status(reply.status());
        let is_head = trial.is_some_and(|trial| trial.is_head);
        let answer = if is_head { reply.head() } else { reply.bytes() };
        match self.line.reply(reply.status(), reply.text(), answer) {
            Ok(()) => Next::Linger,
            Err(_gone) => Next::Close,
        }
    }

    /// Ends an answer that has passed in part, so that nobody takes it for whole.
    pub(super) fn cut_off(&self, route: &Route, failure: &Failure) -> Next {
        route.counters.failed(failure);
        tracing::debug!(listener = %route.listener.id, %failure, "an answer was cut off");
        self.log.failure(failure);
        self.line.break_off();
        Next::Close
    }

    /// Ends the connection after the client has got all that was written. If it ended while something is still coming, the client would
    /// get an error instead.
    pub(super) async fn linger(&mut self) {
        let line = &mut self.line;
        let ended = async {
            poll_fn(|cx| line.poll_end(cx)).await?;
            while poll_fn(|cx| line.poll_fill(cx)).await? > 0 {
                line.input.clear();
            }
            io::Result::Ok(())
        };
        // Who does not end by then is cut off.
        drop(timeout(LINGER_TIME, ended).await);
        self.inside.door().route().counters.passed(self.line.take_traffic());
    }
}
