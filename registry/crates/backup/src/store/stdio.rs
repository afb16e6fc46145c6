//! Standard input and output. An interrupted save leaves output without a checksum, which readers reject.

use std::io::{self, IsTerminal, Read, Stdout, Write};

use super::{Store, Upload};
use crate::Error;

pub(crate) struct Stdio;

impl Store for Stdio {
    fn create(&self, _: &str) -> Result<Box<dyn Upload>, Error> {
        Ok(Box::new(redirected(io::stdout())?))
    }

    fn open(&self, _: &str) -> Result<Box<dyn Read>, Error> {
        Ok(Box::new(redirected(io::stdin())?))
    }

    fn list(&self) -> Result<Vec<(String, u64)>, Error> {
        Ok(Vec::new())
    }

    fn delete(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }
}

impl Upload for Stdout {
    fn commit(mut self: Box<Self>) -> Result<(), Error> {
        Ok(self.flush()?)
    }
}

fn redirected<T: IsTerminal>(stream: T) -> Result<T, Error> {
    if stream.is_terminal() {
        return Err(Error::Invalid(
            "a backup is binary data: use - only with a pipe or a redirection".into(),
        ));
    }
    Ok(stream)
}
