"""Lightning. Kill it at any moment and start it again: it ends with the same weights.

python with_lightning.py run-17
"""

import sys

import lightning
import sentences
import torch
from lightning.pytorch.callbacks import ModelCheckpoint

import outlive.lightning


class Classifier(lightning.LightningModule):
    """The model, and how it is trained."""

    def __init__(self) -> None:
        """Load the model."""
        super().__init__()
        self.model = sentences.model()

    def on_train_start(self) -> None:
        """Print where the job goes on."""
        print(f"begins at step {self.global_step}", flush=True)

    def training_step(self, batch: dict[str, torch.Tensor]) -> torch.Tensor:
        """Return the loss."""
        loss = self.model(**batch).loss
        self.log("loss", loss)
        return loss

    def on_train_batch_end(self, *_: object) -> None:
        """Print the step."""
        print(f"step {self.global_step}", flush=True)

    def configure_optimizers(self) -> tuple[list[object], list[object]]:
        """Return optimizer and scheduler."""
        optimizer = torch.optim.AdamW(self.parameters(), lr=1e-4)
        return [optimizer], [torch.optim.lr_scheduler.StepLR(optimizer, 1, gamma=0.5)]


def main(name: str) -> None:
    """Train, and keep the last epoch and the best one."""
    checkpoints = outlive.lightning.CheckpointIO(name)
    trainer = lightning.Trainer(
        plugins=[checkpoints],
        callbacks=[ModelCheckpoint(f"checkpoints/{name}", monitor="loss", save_last=True)],
        max_epochs=sentences.EPOCHS,
        logger=False,
        enable_progress_bar=False,
    )
    module = Classifier()
    loader = torch.utils.data.DataLoader(sentences.dataset(), sentences.BATCH_SIZE, shuffle=True)
    trainer.fit(module, loader, ckpt_path=checkpoints.latest())
    print("weights", sentences.digest(module.state_dict()))


if __name__ == "__main__":
    main(sys.argv[1])
